"""Very many labels take about their own size, and select as any others do."""

from __future__ import annotations

import gc
import json
import tracemalloc

from weave_npc.cluster import objects
from weave_policy.labels import PackedLabels
from weave_policy.selector import parse_selector

LABELS = {f"key-{number}": f"{number}" * (number % 3) for number in range(5000)}


def test_packed_labels_equal_their_dict():
    packed = PackedLabels(LABELS)

    assert packed == LABELS == dict(packed) == dict(packed.items())
    assert packed == PackedLabels(dict(reversed(LABELS.items())))
    assert packed != PackedLabels(LABELS | {"key-1": "other"})
    assert [packed.get(key) for key in ("", "key-", "key-10a", "z")] == [None] * 4


def test_pod_with_very_many_labels_takes_less_than_twice_their_text():
    item = {"metadata": {"name": "p", "labels": LABELS}, "spec": {"containers": []}}
    page, codec = json.dumps({"metadata": {}, "items": [item]}).encode(), objects.pods()

    tracemalloc.start()
    [(pod, _)] = codec.page(page.replace(b"key-4999", b"other")).items
    # That also frees the tuples that Python keeps for later use.
    gc.collect()
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert size < 2 * len(page)
    assert parse_selector({"matchLabels": {"key-4": "4", "other": "4999"}}).matches(pod.labels)
