"""`make soak`: churn of pods, policies and nodes, with random kills. Fails if an address is given
twice, a forbidden datagram arrives, one leaves without its egress address, the network does not
recover, or a gauge keeps growing."""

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


def run(churn, seed, minutes):
    """Yields the gauges after each round."""
    rng, end = random.Random(seed), time.monotonic() + 60 * minutes
    faults = [churn.new_machine, churn.cut, churn.lost_gateway]
    faults += [*[churn.kill] * 10, *[nullcontext] * 7]
    while True:
        for fault in rng.sample(faults, len(faults)):
            began = time.monotonic()
            if began > end:
                return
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
    growing = [name for name, values in series.items() if not judge.levels_off(name, values)]
    print("| median | first third | second | last | |\n|---|---|---|---|---|")
    for name, values in series.items():
        cells = " | ".join(f"{each:,.0f}" for each in judge.thirds(values))
        print(f"| {name} | {cells} | {'GROWS' if name in growing else 'level'} |")
    return int(bool(growing))


def main():
    parser = argparse.ArgumentParser(prog="soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--pod-source", choices=("api", "mesh"), default="api")
    options = parser.parse_args()
    print(f"seed {options.seed}; samples and logs go to {FOLDER}", flush=True)
    FOLDER.mkdir(parents=True, exist_ok=True)
    samples, source = [], options.pod_source
    with (
        churning(f"soak-{source}", options.seed, {"WEAVE_POD_SOURCE": source}) as churn,
        (FOLDER / "samples.jsonl").open("w") as file,
    ):
        try:
            for sample in run(churn, options.seed, options.minutes):
                samples.append(sample)
                print(json.dumps(sample), file=file, flush=True)
            churn.settle()
        finally:
            for node in churn.nodes:
                shutil.copytree(node.layout.log_dir, FOLDER / node.name, dirs_exist_ok=True)
    for name, count in sorted((churn.counts + churn.traffic.counts + churn.leaving.counts).items()):
        print(f"{name}: {count:,}")
    print("no address was given twice, no forbidden datagram arrived,")
    print("and all datagrams to the outside had an egress address")
    return report(samples)


if __name__ == "__main__":
    sys.exit(main())
