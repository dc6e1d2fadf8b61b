//! Counts the jobs of a JSON request without keeping any of them.
//!
//! Jobs can be in several lists of one request, and parsing them takes twenty times their size. So
//! they are counted first, by a walk that follows those lists and skips everything else. Samples of
//! the body would not do, because payloads often have fields with the same names.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The jobs of one request.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) jobs: usize,
    /// The lists that hold them. Each allocates room for several.
    pub(super) lists: usize,
    /// Those that are delayed or recurring, or that finish a batch.
    pub(super) timers: usize,
    /// Those that may each be in a partition of their own.
    pub(super) partitions: usize,
    /// The bytes of their names, and of the payloads of the timers.
    pub(super) kept_bytes: usize,
}

/// Counts up to the first error in the JSON. The parser of the route stops there too, and reports it.
pub(super) fn count(json: &[u8]) -> Counts {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let mut jobs = Counts::default();
    match Walk(&mut jobs).deserialize(&mut serde_json::Deserializer::from_slice(json)) {
        Ok(()) | Err(_) => jobs,
    }
}

/// Adds the jobs in a value of any type.
struct Walk<'a>(&'a mut Counts);

#[derive(Deserialize)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

/// What the fields of one object have shown.
#[derive(Default)]
struct Object {
    is_job: bool,
    is_timer: bool,
    has_place: bool,
    name_bytes: usize,
    payload_bytes: usize,
}

impl Object {
    fn note(&mut self, name: &str, bytes: usize) {
        match name {
            "payload" | "headers" => self.payload_bytes += bytes,
            "delayMs" | "deliverAt" | "cron" => self.is_timer = true,
            "key" | "partition" | "unique" | "debounce" | "schedule" => {
                // These are in the name of the partition, and again in the key of a timer.
                self.name_bytes += 2 * bytes;
                self.has_place = true;
            }
            _ => self.name_bytes += bytes,
        }
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (Self(jobs), mut object) = (self, Object::default());
        while let Some(FieldName(name)) = map.next_key()? {
            match &*name {
                "jobs" | "parts" | "operations" | "transactions" | "batch" => {
                    map.next_value_seed(Walk(jobs))?;
                    jobs.lists += usize::from(matches!(&*name, "jobs" | "parts"));
                    // The finishing job of a batch is a timer.
                    object.is_timer |= name == "batch";
                    object.has_place |= name == "batch";
                }
                _ => {
                    if let Some(value) = map.next_value::<Option<&RawValue>>()? {
                        object.is_job |= name == "kind";
                        object.note(&name, value.get().len());
                    }
                }
            }
        }
        if object.is_job {
            jobs.jobs += 1;
            jobs.timers += usize::from(object.is_timer);
            jobs.partitions += usize::from(object.has_place);
            jobs.kept_bytes +=
                object.name_bytes + usize::from(object.is_timer) * object.payload_bytes;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        while array.next_element_seed(Walk(self.0))?.is_some() {}
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}
