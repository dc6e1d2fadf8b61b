//! Ids of messages: `e:<epoch>:<partition>:<number>`, the epoch in hexadecimal digits.

use std::fmt;

/// What a message is known by to its consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageId<'a> {
    /// The life of the engine that gave it.
    pub epoch: u64,
    /// Partition name; it may hold any character.
    pub partition: &'a str,
    /// Its number, which no other message of the epoch has.
    pub number: u64,
}

impl<'a> MessageId<'a> {
    /// The id that a text spells; none when it is not one.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (epoch, rest) = text.strip_prefix("e:")?.split_once(':')?;
        let (partition, number) = rest.rsplit_once(':')?;
        // The standard library takes a sign too.
        let is_plain = epoch.bytes().all(|byte| byte.is_ascii_hexdigit())
            && number.bytes().all(|byte| byte.is_ascii_digit());
        if !is_plain {
            return None;
        }
        let epoch = u64::from_str_radix(epoch, 16).ok()?;
        Some(Self { epoch, partition, number: number.parse().ok()? })
    }
}

impl fmt::Display for MessageId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e:{:x}:{}:{}", self.epoch, self.partition, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_reads_back_whatever_its_partition_is_called() {
        for partition in ["Default", "", ":", "a:7", "e:1:x:2", "\"é"] {
            let id = MessageId { epoch: u64::MAX, partition, number: 9 };
            assert_eq!(MessageId::parse(&id.to_string()), Some(id));
        }
        assert_eq!(MessageId { epoch: 0xab, partition: "p", number: 1 }.to_string(), "e:ab:p:1");
    }

    #[test]
    fn other_texts_are_none() {
        for text in ["", "e", "e:1", "e:1:2", "x:1:p:2", "e::p:2", "e:1:p:", "e:+1:p:2", "e:1:p:-2"]
        {
            assert_eq!(MessageId::parse(text), None, "{text}");
        }
        assert_eq!(MessageId::parse("e:11111111111111111:p:2"), None);
    }
}
