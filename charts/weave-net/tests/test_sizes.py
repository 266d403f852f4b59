"""templates/_sizes.tpl: Linux starts no program with a variable or an argument above 128 KiB."""

import subprocess

import pytest

from tests.k8s.rendering import Refused, containers, environment, render

LONG = "a" * 140_000
RANGES = [f"10.{100 + n // 100}.{100 + n % 100}.0/24" for n in range(9000)]
NAMES = [f"{'a' * 56}{n}" for n in range(2400)]
REMOTE = {"enabled": True, "existingSecret": "certificates"}
GATEWAY = {"namespace": "n" * 63, "name": "p" * 63, "networks": RANGES[:1000]}
OVERSIZED = {
    "nonMasqueradeCidrs": {"nonMasqueradeCidrs": RANGES},
    "gatewayPods": {"gatewayPods": [GATEWAY]},
    "api.remote.administrators": {"api": {"remote": REMOTE | {"administrators": NAMES}}},
    "otlpEndpoint": {"otlpEndpoint": f"http://{LONG}"},
    "store.redis.url": {"store": {"type": "redis", "redis": {"url": f"redis://{LONG}"}}},
    "image.pullSecrets": {"image": {"pullSecrets": NAMES[:2000]}},
    "cni.binDir": {"cni": {"binDir": f"/{LONG}"}},
    "extraEnv LARGE": {"extraEnv": [{"name": "LARGE", "value": LONG}]},
}


@pytest.mark.parametrize("name", OVERSIZED)
def test_oversized_value_is_refused_with_its_name_and_the_limit(name):
    with pytest.raises(Refused, match=rf"{name}[^:]*: \d+ bytes, but the limit is 131000"):
        render(OVERSIZED[name])


@pytest.mark.parametrize(
    ("values", "text"),
    [
        ({"mesh": {"clusterId": "\xe4" * 200}}, "mesh.clusterId: 400 bytes, but the limit is 253"),
        ({"networkPolicy": {"nameGrace": "999h" * 9}}, "nameGrace: 36 bytes, but the limit is 32"),
        ({"trustedSubnets": RANGES[:65]}, "trustedSubnets.* 64"),
    ],
)
def test_value_above_the_limit_of_its_service_is_refused(values, text):
    with pytest.raises(Refused, match=text):
        render(values)


def test_program_starts_with_a_value_at_the_limit():
    url = "http://".ljust(131_000, "a")

    variables = environment(containers({"otlpEndpoint": url})["router"])

    assert url in variables.values()
    subprocess.run(["/bin/true"], env=variables, check=True)


def test_values_that_become_no_variable_may_be_longer():
    assert render({"networkPolicy": {"record": NAMES}, "podAnnotations": {"note": LONG}})
