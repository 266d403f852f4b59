"""No worker pauses for a garbage collection that visits all collected tests."""

import gc


def test_garbage_collector_ignores_the_collected_tests(request):
    assert not any(each is request.node for each in gc.get_objects())
