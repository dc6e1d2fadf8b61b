"""Which groups a replay reaches."""

import pytest
from conftest import consume, dead_letters

from queen_client import DeadLetter

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("is_bulk", [True, False])
async def test_a_replay_for_the_failed_group_only(connect, queue, is_bulk):
    async def pop_for_billing():
        query = {"consumerGroup": "billing", "subscriptionMode": "all", "autoAck": True}
        return await client.request("GET", f"/api/v1/pop/queue/{queue}", query=query)

    client = connect()
    await client.push(queue, 2**62 + 1)
    assert await pop_for_billing()
    await consume(client, queue, 1, lambda job: DeadLetter("no address"))
    [letter] = await dead_letters(client, queue, 1)
    if is_bulk:
        assert await client.dead_letters.replay_all(queue, group="g", failed_group_only=True) == 1
    else:
        await client.dead_letters.replay(letter.id, failed_group_only=True)
    assert [job.data for job in await consume(client, queue, 1)] == [2**62 + 1]
    assert await pop_for_billing() is None
