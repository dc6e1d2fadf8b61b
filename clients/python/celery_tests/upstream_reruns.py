"""A pytest plugin for Celery's own tests, which reruns those that race with their worker."""

import pytest

RACING = {
    # They reset a flag after sending their task, and so fail if the worker gets the task first.
    "test_replaced_task_nesting_level_0",
    "test_replaced_task_nesting_level_1",
    # It expects 41 errbacks to have run one second after the first.
    "test_mutable_errback_called_by_chord_from_group_fail_multiple_on_body_failure[errback_old_style]",
}


def pytest_collection_modifyitems(items):
    for item in items:
        if item.name in RACING:
            item.add_marker(pytest.mark.flaky(reruns=10))
