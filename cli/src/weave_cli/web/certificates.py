"""Makes the certificates of `web.enabled=true`, in an init container of the page.

    python -m weave_cli.web.certificates NAMESPACE SECRET FOLDER

The chart creates the Secret empty, so rendered manifests hold no key. The agents mount their part
of it, and the page gets its own in FOLDER. The key of the CA is not kept.
"""

from __future__ import annotations

import asyncio
import base64
import datetime as dt
import os
import sys
import time
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused

_FILES = {"ca.crt": "ca.crt", "page.crt": "tls.crt", "page.key": "tls.key"}
# A node cannot use its certificate to read another node.
_USES = {"node": ExtendedKeyUsageOID.SERVER_AUTH, "page": ExtendedKeyUsageOID.CLIENT_AUTH}
_LIFE = dt.timedelta(days=3650)


def issue() -> dict[str, bytes]:
    """The content of the Secret."""
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("ca", *_USES)}
    # The clocks of the nodes may differ.
    start = dt.datetime.fromtimestamp(time.time(), dt.UTC) - dt.timedelta(days=1)
    files = {}
    for name, key in keys.items():
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN=weave-net-{n}") for n in ("ca", name))
        draft = x509.CertificateBuilder(
            issuer, subject, key.public_key(), x509.random_serial_number(), start, start + _LIFE
        ).add_extension(x509.BasicConstraints(ca=name == "ca", path_length=None), critical=True)
        if name in _USES:
            hosts = x509.SubjectAlternativeName([x509.DNSName("weave-net")])
            draft = draft.add_extension(hosts, critical=False)
            draft = draft.add_extension(x509.ExtendedKeyUsage([_USES[name]]), critical=False)
            form = Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
            files[f"{name}.key"] = key.private_bytes(*form)
        files[f"{name}.crt"] = draft.sign(keys["ca"], SHA256()).public_bytes(Encoding.PEM)
    return files


async def provide(api: ApiClient, namespace: str, name: str, folder: str) -> None:
    """Fills the Secret if it is empty. Raises ApiAway and ApiRefused."""
    path = f"/api/v1/namespaces/{namespace}/secrets/{name}"
    secret = await api.request("GET", path)
    if not secret.get("data"):
        secret["data"] = {key: base64.b64encode(data).decode() for key, data in issue().items()}
        await api.request("PUT", path, secret)
    for key, file in _FILES.items():
        await asyncio.to_thread(
            Path(folder, file).write_bytes, base64.b64decode(secret["data"][key])
        )


if __name__ == "__main__":
    try:
        asyncio.run(provide(ApiClient.in_cluster(os.environ), *sys.argv[1:]))
    except (ApiAway, ApiRefused) as error:
        # The kubelet tries again.
        sys.exit(f"the page has no certificate: {error}")
