//! What a pop answers in JSON, and what acknowledges it.

use std::io::Write;

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::http::Answer;

/// A pop's answer.
#[derive(Default, Deserialize)]
pub(crate) struct Popped<'a> {
    #[serde(borrow)]
    pub(crate) messages: Vec<Message<'a>>,
}

/// Splits the response of an ack or transaction that also pops into its result and the next messages.
pub(crate) fn with_next<'a>(answer: &Answer<'a>) -> anyhow::Result<(&'a [u8], Vec<Message<'a>>)> {
    #[derive(Deserialize)]
    struct Combined<'a> {
        #[serde(borrow)]
        result: &'a RawValue,
        next: Option<Popped<'a>>,
    }
    ensure!(answer.status == 200, "{} {}", answer.status, answer.excerpt());
    let Combined { result, next } =
        serde_json::from_slice(answer.body).with_context(|| answer.excerpt())?;
    Ok((result.get().as_bytes(), next.unwrap_or_default().messages))
}

/// A delivered message.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Message<'a> {
    pub(super) transaction_id: &'a str,
    pub(super) partition_id: &'a str,
    pub(super) lease_id: &'a str,
    pub(crate) data: Data,
}

/// The part of a payload that is checked.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Data {
    #[serde(rename = "l")]
    pub(crate) lane: u32,
    #[serde(rename = "s")]
    pub(crate) seq: u64,
    #[serde(rename = "t")]
    pub(crate) made_us: u64,
}

/// The body that acknowledges these messages of a group in one call.
pub(crate) fn ack_body(out: &mut Vec<u8>, messages: &[Message<'_>], group: Option<&str>) {
    out.clear();
    out.push(b'{');
    if let Some(group) = group {
        write!(out, "\"consumerGroup\":\"{group}\",").unwrap();
    }
    out.extend_from_slice(b"\"acknowledgments\":[");
    acks(out, messages, "");
    out.extend_from_slice(b"]}");
}

/// Appends an acknowledgment for each message; `more` are further members of each.
pub(crate) fn acks(out: &mut Vec<u8>, messages: &[Message<'_>], more: &str) {
    for message in messages {
        if !out.ends_with(b"[") {
            out.push(b',');
        }
        let Message { transaction_id, partition_id, lease_id, .. } = message;
        write!(
            out,
            "{{{more}\"transactionId\":\"{transaction_id}\",\"partitionId\":\"{partition_id}\",\
             \"leaseId\":\"{lease_id}\",\"status\":\"completed\"}}"
        )
        .unwrap();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgment_names_what_was_popped() {
        let text =
            br#"{"success":true,"messages":[{"transactionId":"t","partitionId":"4","leaseId":"L",
            "data":{"l":1,"s":2,"t":3,"p":"x"}}]}"#;
        let popped: Popped<'_> = serde_json::from_slice(text).unwrap();
        let mut out = Vec::new();
        ack_body(&mut out, &popped.messages, Some("g"));
        let body: serde_json::Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(body["consumerGroup"], "g");
        assert_eq!(body["acknowledgments"][0]["partitionId"], "4");
        assert_eq!(body["acknowledgments"][0]["leaseId"], "L");
    }
}
