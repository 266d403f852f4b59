"""With --own-network, the workers of pytest share no port."""

import pytest

TEST = """
import pathlib, socket, time

def test_takes_the_port_while_the_other_worker_has_it(worker_id):
    with socket.create_server(("127.0.0.1", 6783)):
        pathlib.Path(f"{worker_id}.listens").touch()
        end = time.monotonic() + 60
        while len(list(pathlib.Path().glob("*.listens"))) < 2:
            assert time.monotonic() < end
            time.sleep(0.05)
"""


@pytest.mark.kernel
def test_two_workers_listen_at_one_port(pytester, monkeypatch, request):
    monkeypatch.setenv("PYTHONPATH", str(request.config.rootpath))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makepyfile(TEST)

    done = pytester.runpytest_subprocess(
        "-pxdist.plugin", "-ptests.own_network", "--own-network", "-n2", "--dist=each"
    )

    done.assert_outcomes(passed=2)
