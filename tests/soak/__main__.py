"""`make soak`: churn of pods, policies and nodes, with random kills. Fails if an address is given
twice, a forbidden datagram arrives, one leaves without its egress address, the network does not
recover, or a gauge keeps growing. With encryption, plaintext between nodes also fails it."""

import argparse
import json
import random
import shutil
import sys
import time
from contextlib import nullcontext
from pathlib import Path

from tests.soak import judge
from tests.soak.churn import churning

FOLDER = Path("build/soak")
ROUND_S = 8


def schedule(churn, seed, minutes):
    """Yields the fault of each round. Without `minutes` that is each kind once, and more kills."""
    rng, began = random.Random(seed), time.monotonic()
    faults = [churn.new_machine, churn.cut, churn.lost_gateway]
    if churn.encryption and churn.encryption.has_sleeve:
        faults.append(churn.killed_sleeve)
    if minutes is None:
        faults += [churn.kill] * 3
        yield from rng.sample(faults, len(faults))
        return
    faults += [*[churn.kill] * 10, *[nullcontext] * 7]
    while True:
        for fault in rng.sample(faults, len(faults)):
            if time.monotonic() > began + 60 * minutes:
                return
            yield fault


def run(churn, faults):
    """Yields the gauges after each round."""
    for fault in faults:
        began = time.monotonic()
        churn.round(fault)
        took_s = time.monotonic() - began
        print(f"{time.strftime('%T')} {fault.__name__}: {took_s:.1f} s", file=sys.stderr)
        time.sleep(max(0, ROUND_S - took_s))
        yield churn.sample()


def report(samples):
    """Returns the exit status."""
    if len(samples) < judge.FEWEST_SAMPLES:
        print(f"{len(samples)} rounds are too few to judge growth: run for longer")
        return 2
    series = {name: [each[name] for each in samples] for name in samples[0]}
    growing = [name for name in series if not judge.levels_off(name, series[name])]
    print("| median | first third | second | last | |\n" + "|---" * 5 + "|")
    for name, values in series.items():
        cells = " | ".join(f"{each:,.0f}" for each in judge.thirds(values))
        print(f"| {name} | {cells} | {'GROWS' if name in growing else 'level'} |")
    return int(bool(growing))


def main():
    parser = argparse.ArgumentParser(prog="soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--pod-source", choices=("api", "mesh"), default="api")
    parser.add_argument(
        "--encryption",
        nargs="?",
        const="sleeve",
        choices=("sleeve", "kernel"),
        help="with key rotations and a capture; uses sleeve unless you choose the kernel",
    )
    parser.add_argument(
        "--short",
        action="store_true",
        help="each kind of fault once, for slow machines; does not judge the gauges",
    )
    options = parser.parse_args()
    print(f"seed {options.seed}; samples and logs go to {FOLDER}", flush=True)
    FOLDER.mkdir(parents=True, exist_ok=True)
    samples, source = [], options.pod_source
    name, variables = f"soak-{source}", {"WEAVE_POD_SOURCE": source}
    with (
        churning(name, options.seed, variables, encrypted_by=options.encryption) as churn,
        (FOLDER / "samples.jsonl").open("w") as file,
    ):
        try:
            minutes = None if options.short else options.minutes
            for sample in run(churn, schedule(churn, options.seed, minutes)):
                samples.append(sample)
                print(json.dumps(sample), file=file, flush=True)
            churn.settle()
        finally:
            for node in churn.nodes:
                shutil.copytree(node.layout.log_dir, FOLDER / node.name, dirs_exist_ok=True)
    counts = churn.counts + churn.traffic.counts + churn.leaving.counts
    if churn.encryption:
        counts += churn.encryption.capture.counts
    for name, count in sorted(counts.items()):
        print(f"{name}: {count:,}")
    print("no address was given twice, no forbidden datagram arrived,")
    print("and all datagrams to the outside had an egress address")
    if churn.encryption:
        assert counts["key rotations"], "no key rotation has ended"
        means = "sleeve" if churn.encryption.has_sleeve else "the kernel's WireGuard"
        print(f"no plaintext passed between the nodes, with {means}")
    return 0 if options.short else report(samples)


if __name__ == "__main__":
    sys.exit(main())
