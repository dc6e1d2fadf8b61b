//! After a seeded history, every group receives the same from an imported queue as from the
//! exported one. `TRANSFER_SEEDS` sets the number of seeds.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use queen_testkit::ports::Ports;
use serde_json::{Value, json};

use crate::client::{parse, rows};
use crate::cluster::trio::eventually;
use crate::commands::{Fresh, LIMIT};

/// Their names are numbers, so Kafka has them too.
const PARTITIONS: u64 = 4;
/// The first two pop by name, and never subscribe.
const GROUPS: [&str; 7] =
    ["pinned", "pinned-new", "all", "late", "filtered", "conflating", "filtered-conflating"];
const STEPS: u64 = 30;

/// The offsets of one Kafka group.
struct Kafka(TcpStream);

#[expect(clippy::big_endian_bytes, reason = "the byte order of Kafka")]
impl Kafka {
    fn text(text: &str) -> Vec<u8> {
        [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
    }

    fn one_partition(topic: &str, partition: u64) -> Vec<u8> {
        let (one, index) = (1_i32.to_be_bytes(), i32::try_from(partition).unwrap().to_be_bytes());
        [&one[..], &Self::text(topic), &one, &index].concat()
    }

    /// Returns the response without its last field, the error code of the partition.
    fn call(&mut self, key: u8, version: u8, body: &[&[u8]]) -> Vec<u8> {
        let header = [0, key, 0, version, 0, 0, 0, 0, 0, 0];
        let request = [&header[..], &Self::text("kafka"), &body.concat()].concat();
        let mut size = u32::try_from(request.len()).unwrap().to_be_bytes();
        self.0.write_all(&[&size[..], &request].concat()).unwrap();
        self.0.read_exact(&mut size).unwrap();
        let mut response = vec![0; u32::from_be_bytes(size) as usize];
        self.0.read_exact(&mut response).unwrap();
        assert_eq!(response.split_off(response.len() - 2), [0, 0]);
        response
    }

    fn commit(&mut self, topic: &str, partition: u64, offset: u64) {
        // No generation, no member and no retention time.
        let member = [&[0xff; 4][..], &Self::text(""), &[0xff; 8]].concat();
        let place = Self::one_partition(topic, partition);
        self.call(8, 2, &[&member, &place, &offset.to_be_bytes(), &Self::text("")]);
    }

    fn committed(&mut self, topic: &str, partition: u64) -> Option<u64> {
        let response = self.call(9, 1, &[&Self::one_partition(topic, partition)]);
        // The metadata behind it is empty.
        let offset = response[..response.len() - 2].last_chunk().unwrap();
        u64::try_from(i64::from_be_bytes(*offset)).ok()
    }
}

struct History<'a> {
    rig: &'a Fresh,
    queue: String,
    seed: u64,
    draws: u64,
    /// The transactionIds of each partition, and the offset behind the last of them.
    pushed: BTreeMap<u64, (Vec<String>, u64)>,
}

impl<'a> History<'a> {
    fn new(rig: &'a Fresh, kafka: &mut Kafka, seed: u64) -> Self {
        let queue = format!("q{seed}");
        rig.node.post("/api/v1/configure", &json!({"queue": queue, "options": {"retryLimit": 1}}));
        kafka.commit(&queue, 0, 0);
        let history = Self { rig, queue, seed, draws: 0, pushed: BTreeMap::new() };
        history.subscribe("all", "subscriptionMode=all");
        history.subscribe("filtered", "where=data%3E0");
        history.subscribe("conflating", "conflation=true");
        history.subscribe("filtered-conflating", "conflation=true&where=data%3C2");
        history
    }

    fn below(&mut self, end: u64) -> u64 {
        self.draws += 1;
        xxhash_rust::xxh3::xxh3_64(format!("{} {}", self.seed, self.draws).as_bytes()) % end
    }

    fn pick<T: Clone>(&mut self, values: &[T]) -> Option<T> {
        values.get(usize::try_from(self.below(values.len().max(1) as u64)).unwrap()).cloned()
    }

    fn subscribe(&self, group: &str, query: &str) {
        let path = format!("/api/v1/pop/queue/{}?consumerGroup={group}&{query}", self.queue);
        self.rig.node.ask("GET", &path, "");
    }

    fn step(&mut self, kafka: &mut Kafka) {
        let partition = self.below(PARTITIONS);
        let (ids, end) = self.pushed.get(&partition).cloned().unwrap_or_default();
        let scope = json!({"queue": self.queue, "partition": partition.to_string()});
        match self.below(24) {
            0..7 => self.push(partition),
            7..15 => {
                let group = self.pick(&GROUPS).unwrap();
                let status = self.pick(&["completed", "dlq", "dlq", "failed"]).unwrap();
                let batch = 1 + self.below(3);
                self.consume(group, partition, batch, status);
            }
            // Retention removes only what all have consumed.
            15..17 => {
                for group in GROUPS {
                    self.consume(group, partition, 1000, "completed");
                }
                kafka.commit(&self.queue, partition, end);
            }
            17..19 => {
                let offset = self.below(end + 1);
                kafka.commit(&self.queue, partition, offset);
            }
            19 => {
                let Some(id) = self.pick(&ids) else { return };
                let mut cancel = scope;
                cancel["transactionId"] = id.into();
                let (status, _) = self.rig.node.call("POST", "/api/v1/cancel", &cancel.to_string());
                assert!([200, 404].contains(&status));
            }
            20 => drop(self.rig.node.post("/api/v1/purge", &scope)),
            _ => self.replay(),
        }
    }

    fn push(&mut self, partition: u64) {
        for _ in 0..=self.below(2) {
            let (payload, id) = (self.below(3), format!("m{}", self.draws));
            let item = json!({"queue": self.queue, "partition": partition.to_string(), "transactionId": id, "payload": payload});
            let stored = self.rig.node.post("/api/v1/push", &json!({"items": [item]}));
            let (ids, end) = self.pushed.entry(partition).or_default();
            ids.push(id);
            *end = stored[0]["offset"].as_u64().unwrap() + 1;
        }
    }

    fn consume(&self, group: &str, partition: u64, batch: u64, status: &str) {
        if group == "late" {
            self.subscribe(group, "subscriptionMode=new&commitOnDelivery=true");
        }
        let start = if group == "pinned-new" { "new" } else { "all" };
        let target = format!("{}/partition/{partition}", self.queue);
        let query = format!("subscriptionMode={start}&batch={batch}");
        settle(self.rig, &target, group, &query, status);
    }

    fn replay(&mut self) {
        let mut letters: Vec<_> = rows(&letters(self.rig, &self.queue)).cloned().collect();
        letters.sort_by_key(letter_name);
        let Some(letter) = self.pick(&letters) else { return };
        let path = format!("/api/v1/dlq/{}/replay", letter["id"].as_str().unwrap());
        let is_group_only = self.below(2) == 0;
        self.rig.node.post(&path, &json!({"failedGroupOnly": is_group_only}));
    }
}

/// Pops a batch of one partition and settles it. Only its last message gets `status`.
fn settle(rig: &Fresh, target: &str, group: &str, query: &str, status: &str) -> Vec<Value> {
    let path = format!("/api/v1/pop/queue/{target}?consumerGroup={group}&{query}");
    let popped = rig.node.ask("GET", &path, "");
    let popped = if popped.is_empty() { json!({"messages": []}) } else { parse(&popped) };
    let messages: Vec<_> = rows(&popped["messages"]).cloned().collect();
    let ack = |(at, message): (usize, &Value)| {
        let mut ack =
            json!({"status": if at + 1 == messages.len() { status } else { "completed" }});
        for field in ["transactionId", "partitionId", "leaseId"] {
            ack[field] = message[field].clone();
        }
        ack
    };
    if !messages.is_empty() {
        let acks: Vec<_> = messages.iter().enumerate().map(ack).collect();
        let body = json!({"consumerGroup": group, "acknowledgments": acks});
        let results = rig.node.post("/api/v1/ack/batch", &body);
        assert!(rows(&results).all(|result| result["success"] == true), "{results}");
    }
    messages
}

fn letters(rig: &Fresh, queue: &str) -> Value {
    rig.node.get(&format!("/api/v1/dlq?queue={queue}&limit=100"))["messages"].take()
}

fn letter_name(letter: &Value) -> String {
    json!([letter["partition"], letter["consumerGroup"], letter["transactionId"]]).to_string()
}

fn set_retention(rig: &Fresh, queue: &str, is_on: bool) {
    let options = json!({"retentionEnabled": is_on, "completedRetentionSeconds": 1});
    rig.node.post("/api/v1/configure", &json!({"queue": queue, "options": options}));
}

/// Lets retention remove what all groups have consumed. It reaches the newest partition last.
fn run_retention(rig: &Fresh, histories: &[History<'_>]) {
    let queues = || histories.iter().map(|history| &*history.queue).chain(["probe"]);
    let count = |queue: &str| {
        rows(&rig.node.get(&format!("/api/v1/messages?queue={queue}"))["messages"]).count()
    };
    let before: usize = queues().map(count).sum();
    rig.push("probe", "p", &["0"]);
    rig.drain("probe", "g");
    queues().for_each(|queue| set_retention(rig, queue, true));
    eventually(|| count("probe") == 0);
    queues().for_each(|queue| set_retention(rig, queue, false));
    assert!(queues().map(count).sum::<usize>() < before, "retention has removed nothing");
}

/// The dead letters, and what each group receives once every partition has one more message.
fn observe(rig: &Fresh, kafka: &mut Kafka, queue: &str) -> BTreeMap<String, Vec<String>> {
    let mut seen = BTreeMap::<_, Vec<_>>::new();
    let mut names: Vec<_> = rows(&letters(rig, queue)).map(letter_name).collect();
    names.sort();
    seen.insert("dead letters".to_owned(), names);
    let item = |partition: u64| json!({"queue": queue, "partition": partition.to_string(), "transactionId": "last", "payload": 1});
    let receive = |seen: &mut BTreeMap<_, Vec<_>>, group: &str, partition: u64| {
        let target = format!("{queue}/partition/{partition}");
        let pop = || settle(rig, &target, group, "subscriptionMode=new&batch=1000", "completed");
        for message in std::iter::repeat_with(pop).take_while(|it| !it.is_empty()).flatten() {
            let list = seen.entry(format!("{group} in {partition}")).or_default();
            list.push(message["transactionId"].to_string());
        }
    };
    // Before the push, which would hide what the conflating groups have pending.
    for group in GROUPS.iter().filter(|group| group.ends_with("conflating")) {
        (0..PARTITIONS).for_each(|partition| receive(&mut seen, group, partition));
    }
    let items: Vec<_> = (0..PARTITIONS).map(item).collect();
    rig.node.post("/api/v1/push", &json!({"items": items}));
    let scope = json!({"queue": queue, "all": true}).to_string();
    let stored: Vec<_> =
        rig.node.ask("POST", "/api/v1/export", &scope).lines().map(parse).collect();
    for partition in 0..PARTITIONS {
        for group in GROUPS {
            receive(&mut seen, group, partition);
        }
        // Without an offset, a consumer that resets to the latest one would get nothing.
        let Some(next) = kafka.committed(queue, partition) else { continue };
        let is_read = |line: &&Value| {
            line["type"] == "message"
                && line["partition"].as_str() == Some(&partition.to_string())
                && line["offset"].as_u64() >= Some(next)
                && line["onlyFor"].is_null()
        };
        let ids = stored.iter().filter(is_read).map(|line| line["transactionId"].to_string());
        seen.insert(format!("kafka in {partition}"), ids.collect());
    }
    seen
}

#[test]
fn every_group_receives_the_same_from_an_imported_queue() {
    let ports = Ports::reserve().unwrap();
    let address = ports.address(1).to_string();
    let rig = Fresh::new(&[
        ("RETENTION_INTERVAL", "20"),
        ("QUEEN_KAFKA_EMBEDDED", "true"),
        ("QUEEN_KAFKA_ADDR", &address),
        ("QUEEN_KAFKA_ADVERTISED_ADDR", &address),
        ("QUEEN_KAFKA_DEFAULT_PARTITIONS", &PARTITIONS.to_string()),
    ]);
    eventually(|| TcpStream::connect(&address).is_ok());
    let kafka = &mut Kafka(TcpStream::connect(&address).unwrap());
    kafka.0.set_read_timeout(Some(LIMIT)).unwrap();
    let seeds = std::env::var("TRANSFER_SEEDS").map_or(8, |count| count.parse().unwrap());
    let mut histories: Vec<_> = (0..seeds).map(|seed| History::new(&rig, kafka, seed)).collect();
    for history in &mut histories {
        (0..2 * STEPS).for_each(|_| history.step(kafka));
    }
    run_retention(&rig, &histories);
    for history in &mut histories {
        (0..history.below(STEPS)).for_each(|_| history.step(kafka));
        let (queue, copy) = (&history.queue, format!("{}-copy", history.queue));
        let export = rig.cli(&format!("export {queue} --all")).out;
        rig.import(&format!("--queue {copy}"), &export).printed();
        if history.seed % 2 == 1 {
            rig.node.post("/api/v1/purge", &json!({"queue": copy, "all": true}));
            rig.import(&format!("--queue {copy} --again"), &export).printed();
        }
        let expected = observe(&rig, kafka, queue);
        assert_eq!(observe(&rig, kafka, &copy), expected, "seed {}:\n{export}", history.seed);
    }
}
