"""What a failed job leaves in the broker and in the log."""

import httpx
import pytest
from conftest import PATIENCE, consume

import queen_client

pytestmark = pytest.mark.anyio


def charge(job):
    try:
        raise ConnectionError("the bank is down")
    except ConnectionError as error:
        raise RuntimeError("cannot charge" + job.data) from error


async def failure(client, queue, data="", **options):
    await client.configure(queue, {"retryLimit": 0})
    await client.push(queue, data)
    await consume(client, queue, 1, charge, **options)
    [letter] = await client.dead_letters.list(queue)
    return letter.error


async def test_the_broker_gets_the_causes_and_the_log_gets_the_traceback(connect, queue, caplog):
    error = await failure(connect(), queue)
    assert error == "RuntimeError: cannot charge\ncaused by ConnectionError: the bank is down"
    assert "in charge" in caplog.text and "the bank is down" in caplog.text


async def test_tracebacks_are_stored_on_request(connect, queue):
    error = await failure(connect(), queue, tracebacks=True)
    assert error.startswith("RuntimeError: cannot charge\n")
    assert "Traceback" in error and "in charge" in error


async def test_a_long_error_is_cut_between_characters(connect, queue):
    error = await failure(connect(), queue, "é" * 10_000, tracebacks=True)
    assert error.endswith("é") and 8000 < len(error.encode()) <= 8192


async def test_a_payload_that_cannot_be_parsed_fails_only_its_message(connect, url, queue):
    client, huge = connect(), "9" * 5000
    await client.configure(queue, {"retryLimit": 0})
    item = f'{{"queue":"{queue}","partition":"a","payload":{{"n":{huge}}}}}'
    body = f'{{"items":[{item}]}}'
    httpx.post(f"{url}/api/v1/push", content=body, timeout=PATIENCE, verify=False).raise_for_status()
    awkward = {"": 0, "data": ['"value":', {"payload": "},"}]}
    await client.push(queue, awkward, partition="b", headers={"data": "x"})
    await client.push(queue, "behind", partition="a")
    jobs = await consume(client, queue, 2, concurrency=2)
    assert {job.partition: (job.data, job.headers) for job in jobs} == {
        "a": ("behind", {}),
        "b": (awkward, {"data": "x"}),
    }
    [letter] = await client.dead_letters.list(queue)
    assert "cannot be parsed" in letter.error
    assert isinstance(letter.data, queen_client.Unreadable) and letter.data.json == f'{{"n":{huge}}}'
