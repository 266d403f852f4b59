"""Real clients that look a name up once, in the network of a pod, and the server that they call."""

import contextlib
import http.client
import http.server
import itertools
import socket
import subprocess
import threading
import time
from collections import Counter
from pathlib import Path

from tests.k8s import cluster_dns
from tests.k8s.cluster import ROOT, run
from tests.lab.spaces import Space

PORT = 8080
_NGINX = """
daemon off; pid {folder}/nginx.pid; error_log {folder}/nginx.log info; events {{}}
http {{
    access_log off; proxy_connect_timeout 4s;
    server {{ listen 80; location / {{ proxy_pass http://{name}:{port}; }} }}
}}
"""
_WITH_DNS = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'


class _Page(http.server.BaseHTTPRequestHandler):
    """Tells the client its address. It ends some connections, so a pool opens new ones."""

    protocol_version = "HTTP/1.1"
    _numbers = itertools.count()

    def do_GET(self):
        body = self.client_address[0].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        if next(self._numbers) % 23 == 0:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def web_server(space):
    with space.call(lambda: http.server.ThreadingHTTPServer(("", PORT), _Page)) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


def network_of(command):
    """The network namespace of the one pod that runs this command."""
    [pid] = run("pgrep", "--full", "--exact", " ".join(command)).split()
    return Space(f"/proc/{pid}/ns/net")


@contextlib.contextmanager
def _running(network, folder, *command):
    """Yields the file with its output."""
    settings, output = folder / "resolv.conf", folder / f"{command[0]}.out"
    settings.write_text(f"nameserver {cluster_dns.ADDRESS}\n")
    enter = "nsenter", f"--net={network}", "unshare", "--mount", "sh", "-c", _WITH_DNS, settings
    with output.open("w") as file, subprocess.Popen([*enter, *command], stdout=file) as process:
        try:
            yield output
        finally:
            process.terminate()


def nginx(network, folder, name):
    (folder / "nginx.conf").write_text(_NGINX.format(folder=folder, name=name, port=PORT))
    return _running(network, folder, "nginx", "-c", folder / "nginx.conf")


def java(network, folder, name):
    """It keeps addresses forever, as Java does with a security manager."""
    source, options = ROOT / "tests/outside/clients/Pool.java", "-Dsun.net.inetaddr.ttl=-1"
    return _running(network, folder, "java", options, source, f"http://{name}:{PORT}/")


def get(space, address, port, timeout_s=5):
    """The page, or the error."""
    connection = http.client.HTTPConnection(address, port)
    connection.sock = space.call(socket.socket)
    try:
        connection.sock.settimeout(timeout_s)
        connection.sock.connect((address, port))
        connection.request("GET", "/")
        return connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
    finally:
        connection.close()


class Results(Counter):
    """Counts results, and notes how long each run of equal ones has lasted."""

    def __init__(self):
        super().__init__()
        self.runs = []

    def add(self, result, began):
        self[result] += 1
        if not self.runs or self.runs[-1][0] != result:
            self.runs.append([result, began, began])
        self.runs[-1][2] = time.monotonic()

    def lengths_s(self, is_meant):
        return [round(end - start, 1) for result, start, end in self.runs if is_meant(result)]


@contextlib.contextmanager
def repeating(call, pause_s=0.2):
    results, stopped = Results(), threading.Event()

    def repeat():
        while not stopped.wait(pause_s):
            began = time.monotonic()
            results.add(call(), began)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield results
    finally:
        stopped.set()
        thread.join()


def has_queue(space):
    """Whether a program takes the DNS answers of a node."""
    return bool(space.call(Path("/proc/thread-self/net/netfilter/nfnetlink_queue").read_text))
