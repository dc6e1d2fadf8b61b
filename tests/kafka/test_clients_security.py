"""Roles, grants, tenants and TLS, with confluent-kafka."""

import hashlib
import ssl
import subprocess
import time
from contextlib import closing
from http.client import HTTPSConnection

import pytest
from clients import (
    JWT,
    TIMEOUT,
    admin,
    consumer,
    create_topic,
    error_code,
    login,
    only,
    producer,
    read_all,
    send,
    take,
    token,
    transactional,
    unique,
    values,
)
from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import NewTopic
from nodes import HOST, Node, until

pytestmark = pytest.mark.slow

TOPIC, GROUP = KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.GROUP_AUTHORIZATION_FAILED
TRANSACTION = KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("secured"), JWT_CLOCK_SKEW="0", **JWT) as node:
        yield node.start()


def attempt_everything(node, options, topic, group="billing", transaction="payments"):
    """The error code of each kind of request that fails."""

    def fetch():
        deadline = time.monotonic() + TIMEOUT
        with consumer(node.bootstrap, group, **options) as client:
            # The client reports no Metadata error for a partition that is assigned by hand.
            if error := client.list_topics(topic, TIMEOUT).topics[topic].error:
                raise KafkaException(error)
            client.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            # The client also looks up its group, which a fetch does not need.
            while (code := error_code(lambda: take(client, 1))) == GROUP:
                assert time.monotonic() < deadline
            if code:
                raise KafkaException(KafkaError(code))

    def join():
        with consumer(node.bootstrap, group, **options) as client:
            client.subscribe([topic])
            client.commit(take(client, 1)[0], asynchronous=False)

    client = admin(node.bootstrap, **options)
    requests = {
        "produce": lambda: send(producer(node.bootstrap, **options), topic, [b"a"]),
        "fetch": fetch,
        "join": join,
        "transact": lambda: transactional(node.bootstrap, transaction, **options),
        "create": lambda: create_topic(node.bootstrap, **options),
        "delete": lambda: only(client.delete_topics([topic])),
    }
    return {name: code for name, request in requests.items() if (code := error_code(request))}


def filled_topic(node):
    options = login(token(node, "--role", "admin"))
    topic = create_topic(node.bootstrap, **options)
    send(producer(node.bootstrap, **options), topic, [b"first"])
    return topic


def connection_error(node, **options):
    """The text of the first error that a client reports for its connection."""
    errors = []
    client = producer(node.bootstrap, error_cb=errors.append, **options)
    until(lambda: client.poll(0.05) and errors)
    return errors[0].str()


@pytest.mark.parametrize(
    ("role", "refused"),
    [
        ("admin", {}),
        ("read-write", {"delete": TOPIC}),
        ("read-only", {"produce": TOPIC, "join": GROUP, "transact": TRANSACTION, "create": TOPIC, "delete": TOPIC}),
        ("write-only", {"fetch": TOPIC, "join": GROUP, "transact": TRANSACTION, "create": TOPIC, "delete": TOPIC}),
    ],
)
def test_each_role_has_the_access_that_it_has_over_http(secured, role, refused):
    assert attempt_everything(secured, login(token(secured, "--role", role)), filled_topic(secured)) == refused


def test_only_a_writer_creates_a_topic_by_naming_it(secured):
    topic = unique("topic")
    reader = producer(secured.bootstrap, **login(token(secured, "--role", "read-only")))
    assert reader.list_topics(topic, TIMEOUT).topics[topic].error.code() == KafkaError.UNKNOWN_TOPIC_OR_PART
    writer = producer(secured.bootstrap, enable_idempotence=True, **login(token(secured, "--role", "write-only")))
    assert send(writer, topic, [b"a"]) == [0]


def test_grants_limit_topics_groups_and_transactional_ids(secured):
    topic, other = filled_topic(secured), filled_topic(secured)
    grants = [f"produce queue={topic} partition=0", f"consume queue={topic} group=billing", "write kv=queen-kafka key=qk:txn:payments"]
    options = login(token(secured, *(f"--grant={grant}" for grant in grants)))
    manage = {"create": TOPIC, "delete": TOPIC}
    assert attempt_everything(secured, options, topic) == manage
    assert attempt_everything(secured, options, topic, "audit", "refunds") == manage | {"join": GROUP, "transact": TRANSACTION}
    assert attempt_everything(secured, options, other) == manage | {"produce": TOPIC, "fetch": TOPIC, "join": TOPIC}
    client = producer(secured.bootstrap, **options)
    assert error_code(lambda: send(client, topic, [b"a"], partition=1)) == TOPIC
    assert list(client.list_topics(timeout=TIMEOUT).topics) == [topic]
    until(lambda: "token has no role or grant for Produce(" in secured.log())


def test_tenants_have_separate_topics_groups_and_transactional_ids(tmp_path):
    with Node(tmp_path, JWT_TENANT_CLAIM="org", **JWT) as node:
        node.start()
        tenants = {name: login(token(node, "--role", "admin", "--tenant", name)) for name in ("north", "south")}
        producers = {name: transactional(node.bootstrap, "payments", **options) for name, options in tenants.items()}
        for name, client in producers.items():
            client.begin_transaction()
            send(client, "orders", [name.encode()])
        for name, options in tenants.items():
            producers[name].commit_transaction(TIMEOUT)
            with consumer(node.bootstrap, "billing", **options) as client:
                client.subscribe(["orders"])
                (message,) = take(client, 1)
                assert (message.offset(), message.value()) == (0, name.encode())
                client.commit(message, asynchronous=False)
        north, south = (admin(node.bootstrap, **options) for options in tenants.values())
        only(north.create_topics([NewTopic("private")]))
        assert list(south.list_topics(timeout=TIMEOUT).topics) == ["orders"]


def test_a_connection_ends_when_its_token_expires(secured):
    topic, errors = filled_topic(secured), []
    options = login(token(secured, "--role", "read-only", "--expires-in", "5s"))
    with consumer(secured.bootstrap, error_cb=errors.append, **options) as client:
        client.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        assert values(take(client, 1)) == [b"first"]
        until(lambda: client.poll(0.05) is None and any("Token has expired" in error.str() for error in errors))


def test_a_connection_ends_when_its_token_is_revoked(tmp_path):
    revoked, errors = tmp_path / "revoked", []
    revoked.touch()
    with Node(tmp_path, JWT_REVOKED_FILE=str(revoked), QUEEN_TLS_RELOAD_INTERVAL_MS="20", **JWT) as node:
        topic, leaked = filled_topic(node.start()), token(node, "--role", "read-only")
        with consumer(node.bootstrap, error_cb=errors.append, **login(leaked)) as client:
            client.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            assert values(take(client, 1)) == [b"first"]
            revoked.write_text(f"token {hashlib.sha256(leaked.rpartition('.')[0].encode()).hexdigest()}")
            until(lambda: client.poll(0.05) is None and any("has been revoked" in error.str() for error in errors))


def test_a_client_without_sasl_is_disconnected(secured):
    client = producer(secured.bootstrap)
    assert error_code(lambda: client.list_topics(timeout=1)) != 0
    until(lambda: "a login is required" in secured.log())


def test_another_mechanism_is_refused_with_the_supported_one(secured):
    assert "supported mechanisms: PLAIN" in connection_error(secured, **login("unused") | {"sasl_mechanism": "SCRAM-SHA-256"})


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
def test_tls(tmp_path, protocol):
    certificate, key = str(tmp_path / "node.crt"), str(tmp_path / "node.key")
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1", "-subj", "/CN=node"]
    subprocess.run([*request, "-addext", f"subjectAltName=IP:{HOST}", "-out", certificate, "-keyout", key], check=True, timeout=TIMEOUT)
    is_sasl = protocol == "SASL_SSL"
    with Node(tmp_path, QUEEN_TLS_CERT_FILE=certificate, QUEEN_TLS_KEY_FILE=key, **(JWT if is_sasl else {})) as node:
        node.launch()
        until(lambda: is_healthy_over_https(node, certificate))
        options = (login(token(node, "--role", "read-write")) if is_sasl else {}) | {"security_protocol": protocol}
        assert "certificate verify failed" in connection_error(node, **options)

        records = [b"a", b"b" * 900_000]
        send(producer(node.bootstrap, ssl_ca_location=certificate, **options), "orders", records)
        assert values(read_all(node.bootstrap, "orders", ssl_ca_location=certificate, **options)) == records

        plaintext = producer(node.bootstrap)
        assert error_code(lambda: plaintext.list_topics(timeout=1)) != 0
        until(lambda: "TLS is required" in node.log())


def is_healthy_over_https(node, certificate):
    context = ssl.create_default_context(cafile=certificate)
    with closing(HTTPSConnection(HOST, node.http_port, timeout=TIMEOUT, context=context)) as connection:
        try:
            connection.request("GET", "/health")
        except ConnectionRefusedError:
            return False
        return connection.getresponse().status == 200
