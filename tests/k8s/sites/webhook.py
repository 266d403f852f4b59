"""Runs in a pod: an admission webhook that writes its own name into each object.

webhook.py NAME PORT    with the certificate and its key in the variable PEM
"""

import base64
import http.server
import json
import os
import ssl
import sys
import tempfile


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        patch = [{"op": "add", "path": "/data", "value": {"admitted-by": sys.argv[1]}}]
        review["response"] = {
            "uid": review.pop("request")["uid"],
            "allowed": True,
            "patchType": "JSONPatch",
            "patch": base64.b64encode(json.dumps(patch).encode()).decode(),
        }
        body = json.dumps(review).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile("w", dir="/dev/shm") as pem:
        pem.write(os.environ["PEM"])
        pem.flush()
        context.load_cert_chain(pem.name)
    server = http.server.ThreadingHTTPServer(("", int(sys.argv[2])), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
