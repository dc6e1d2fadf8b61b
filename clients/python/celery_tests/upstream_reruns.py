"""A pytest plugin for Celery's own tests, which reruns those that race with their worker."""

import pytest

# They reset a flag after sending their task, and so fail if the worker gets the task first.
RACING = {"test_replaced_task_nesting_level_0", "test_replaced_task_nesting_level_1"}


def pytest_collection_modifyitems(items):
    for item in items:
        if item.name in RACING:
            item.add_marker(pytest.mark.flaky(reruns=10))
