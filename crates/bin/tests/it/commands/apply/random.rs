//! What `--print` writes builds the same queues on a new node, as HTTP and Kafka clients see them.
//! `APPLY_SEEDS` sets the number of seeds, each of which is one queue.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use queen_model::{OptionValue, QUEUE_OPTIONS, QueueOptions};
use queen_testkit::ports::Ports;
use queen_testkit::rng::Rng;
use serde_json::{Value, json};

use crate::client::rows;
use crate::cluster::trio::eventually;
use crate::commands::{Fresh, LIMIT};

const FUTURE: &str = "2099-01-01T00:00:00.000000Z";

/// A node with a Kafka listener.
struct Broker {
    rig: Fresh,
    kafka: TcpStream,
    _ports: Ports,
}

#[expect(clippy::big_endian_bytes, reason = "the byte order of Kafka")]
impl Broker {
    fn new(default_retention: &str) -> Self {
        let ports = Ports::reserve().unwrap();
        let address = ports.address(1).to_string();
        let rig = Fresh::new(&[
            ("QUEEN_KAFKA_EMBEDDED", "true"),
            ("QUEEN_KAFKA_ADDR", &address),
            ("QUEEN_KAFKA_ADVERTISED_ADDR", &address),
            ("QUEEN_ENCRYPTION_KEY", &"ab".repeat(32)),
            ("QUEEN_DEFAULT_CONSUMED_RETENTION_S", default_retention),
        ]);
        eventually(|| TcpStream::connect(&address).is_ok());
        let kafka = TcpStream::connect(&address).unwrap();
        kafka.set_read_timeout(Some(LIMIT)).unwrap();
        Self { rig, kafka, _ports: ports }
    }

    /// Sends version 0 of a request for one topic. Returns the response after the topic's name.
    fn call(&self, key: u8, topic: &str, rest: &[u8]) -> Vec<u8> {
        let name = [&u16::try_from(topic.len()).unwrap().to_be_bytes(), topic.as_bytes()].concat();
        let request = [&[0, key][..], &[0; 8], &1_u32.to_be_bytes(), &name, rest].concat();
        let mut size = u32::try_from(request.len()).unwrap().to_be_bytes();
        let mut stream = &self.kafka;
        stream.write_all(&[&size[..], &request].concat()).unwrap();
        stream.read_exact(&mut size).unwrap();
        let mut response = vec![0; u32::from_be_bytes(size) as usize];
        stream.read_exact(&mut response).unwrap();
        let at = response.windows(name.len()).position(|it| it == name).unwrap();
        response.split_off(at + name.len())
    }

    fn create_topic(&self, topic: &str, partitions: u32) {
        // One replica, no assignments and no configs.
        let rest = [&partitions.to_be_bytes()[..], &[0, 1], &[0; 8], &60_000_u32.to_be_bytes()];
        assert_eq!(self.call(19, topic, &rest.concat()), [0, 0]);
    }

    fn partitions(&self, topic: &str) -> u32 {
        u32::from_be_bytes(self.call(3, topic, &[])[..4].try_into().unwrap())
    }

    /// Builds a queue without `queen apply` and the routes that only it uses.
    fn fill(&self, queue: &str, rng: &mut Rng) {
        let node = &self.rig.node;
        match rng.below(3) {
            0 => self.create_topic(queue, pick(rng, &[1, 3, 12])),
            1 => self.rig.push(queue, "p", &["1"]),
            _ => drop(node.post("/api/v1/configure", &json!({"queue": queue}))),
        }
        for _ in 0..rng.below(10) {
            let option = &QUEUE_OPTIONS[rng.index(QUEUE_OPTIONS.len())];
            let value = match option.value(&QueueOptions::default()) {
                OptionValue::Boolean(_) => json!(rng.chance(50)),
                OptionValue::Number(_) => json!(pick(rng, &[0, 1, 3, 60, 1000])),
                _ if option.name == "preset" => json!("recommended"),
                OptionValue::Text(_) => json!(pick(rng, &["hold", ""])),
            };
            let body = json!({"queue": queue, "options": {option.name: value}});
            let (status, text) = node.call("POST", "/api/v1/configure", &body.to_string());
            assert!(matches!(status, 200 | 400), "{text}");
        }
        let pop = |query: &str| {
            let (status, text) = node.call("GET", &format!("/api/v1/pop/queue/{queue}{query}"), "");
            // The options may have included `declaredGroupsOnly`.
            assert!(matches!(status, 200 | 204) || text.contains("group_not_declared"), "{text}");
        };
        if rng.chance(30) {
            pop("");
        }
        for group in 0..rng.below(4) {
            let from = format!("From={FUTURE}");
            let start = pick(rng, &["Mode=all", "Mode=new", &from]);
            let filter = pick(rng, &["", "", "&where=data%3E1"]);
            let conflation = rng.chance(30);
            let query = format!("g{group}&subscription{start}&conflation={conflation}{filter}");
            pop(&format!("?consumerGroup={query}"));
        }
        for scope in ["", "?consumerGroup=g0", "?consumerGroup=g2"] {
            let cap = (scope.is_empty() && rng.chance(50)).then_some(50);
            let limits = json!({
                "ratePerSecond": pick(rng, &[None, Some(0.5), Some(9.0)]),
                "perKey": {"separator": pick(rng, &[None, Some("/"), Some(":")]), "maxBacklog": cap,
                    "share": pick(rng, &["messages", "time"])},
                "keys": {pick(rng, &["acme", "a.b"]): {"weight": pick(rng, &[None, Some(3)])}},
            });
            if rng.chance(50) {
                node.ask("PUT", &format!("/api/v1/limits/{queue}{scope}"), &limits.to_string());
            }
        }
        for key in 0..rng.below(3) {
            let timer = json!({
                "op": "schedule", "queue": queue, "timerKey": format!("t{key}"), "txn": "t",
                "cron": pick(rng, &["@yearly", "0 3 29 2 *"]), "partition": pick(rng, &["0", "a/b"]),
                "timezone": pick(rng, &["UTC", "Europe/Rome"]), "payload": pick(rng, &["MQ==", "e30="]),
            });
            node.post("/api/v1/timers", &json!([timer]));
        }
    }

    /// The settings of a queue, without IDs, counts and times of creation.
    fn settings(&self, queue: &str) -> BTreeMap<String, Value> {
        let get = |path: &str| self.rig.node.get(&format!("/api/v1/{path}"));
        let mut all = BTreeMap::from([("partitions".to_owned(), json!(self.partitions(queue)))]);
        let mut add = |subject: &str, value: &Value, names: &str| {
            all.extend(
                names.split(' ').map(|name| (format!("{subject} {name}"), value[name].clone())),
            );
        };
        let mut detail = get(&format!("resources/queues/{queue}"));
        // A stored lease time of 0 acts as 1.
        detail["options"]["leaseTime"] =
            json!(detail["options"]["leaseTime"].as_i64().max(Some(1)));
        add("queue", &detail, "namespace task options retryPolicy kafkaTopic");
        add("queue", &get(&format!("limits?queue={queue}")), "limits");
        for group in rows(&get("consumer-groups")).filter(|it| it["queueName"] == queue) {
            let name = group["name"].as_str().unwrap();
            add(name, group, "subscriptionMode conflation where");
            if group["subscriptionTimestamp"] == FUTURE {
                add(name, group, "subscriptionTimestamp");
            }
        }
        for key in ["t0", "t1"] {
            add(key, &get(&format!("timers/{queue}/{key}")), "cron timezone partition payload");
        }
        all
    }
}

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.index(values.len())]
}

#[test]
fn the_printed_queues_of_a_random_broker_build_the_same_on_a_new_one() {
    let [source, copy] = ["7d", "1d"].map(Broker::new);
    let seeds = std::env::var("APPLY_SEEDS").map_or(12, |count| count.parse().unwrap());
    let queues: Vec<_> = (0..seeds).map(|seed| (seed, format!("seed.{seed}"))).collect();
    for (seed, queue) in &queues {
        source.fill(queue, &mut Rng::new(*seed));
    }
    let file = source.rig.state();
    copy.rig.apply(&[], &file).warned("");
    for (_, queue) in &queues {
        let [built, expected] = [&copy, &source].map(|it| it.settings(queue));
        for name in expected.keys().chain(built.keys()) {
            assert_eq!(built.get(name), expected.get(name), "{queue}: {name}");
        }
    }
    for broker in [source, copy] {
        assert_eq!(broker.rig.apply(&["--check"], &file).warned(""), "nothing differs\n");
    }
}

#[test]
fn a_topic_keeps_its_partitions_and_grows_only_after_a_question() {
    let [source, copy] = ["7d", "1d"].map(Broker::new);
    source.create_topic("clicks", 3);
    copy.rig.apply(&[], &source.rig.state()).warned("");
    assert_eq!(copy.partitions("clicks"), 3);

    let file = |count| format!("queues.clicks.kafka.partitions = {count}");
    let rig = &source.rig;
    assert!(rig.apply(&["--yes"], &file(2)).failed().contains("can only grow"));
    let path = "/api/v1/resources/queues/clicks/kafka";
    assert_eq!(rig.node.call("PUT", path, r#"{"partitions":2}"#).0, 400);
    assert!(rig.apply(&[], &file(5)).failed().contains("confirm with --yes"));
    for (line, count) in [("n", 3), ("y", 5)] {
        rig.apply_and_answer(&file(5), line);
        assert_eq!(source.partitions("clicks"), count);
    }
    rig.node.ask("DELETE", "/api/v1/resources/queues/clicks", "");
    rig.apply(&[], &file(2)).printed();
    assert_eq!(source.partitions("clicks"), 2);
}
