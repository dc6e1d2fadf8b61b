//! A Kafka client with one request in flight. It knows one version of each request, and one topic at a time.

use anyhow::{Context, ensure};
use bytes::{Buf, BufMut};
use queen_kafka_wire::batch::{Batch, Sequence, Writer};
use queen_kafka_wire::envelope::Record;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    topic: String,
    request: Vec<u8>,
    response: Vec<u8>,
}

impl Client {
    /// Connects, and creates the topic by asking for its metadata.
    pub(crate) async fn connect(port: u16, topic: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        let (request, response) = Default::default();
        let mut client =
            Self { stream: BufReader::new(stream), topic: topic.to_owned(), request, response };
        client.exchange((3, 1), |_| {}, |_| {}).await?;
        Ok(client)
    }

    /// Sends a request whose fields stand before and after the topic's name. Returns the response after its header.
    async fn exchange(
        &mut self,
        (key, version): (i16, i16),
        before: impl FnOnce(&mut Vec<u8>),
        after: impl FnOnce(&mut Vec<u8>),
    ) -> anyhow::Result<&[u8]> {
        let out = &mut self.request;
        out.clear();
        out.put_i32(0);
        out.put_i16(key);
        out.put_i16(version);
        // The correlation ID, and no client ID.
        out.put_i32(0);
        out.put_i16(-1);
        before(out);
        out.put_i32(1);
        out.put_i16(self.topic.len().try_into()?);
        out.put_slice(self.topic.as_bytes());
        after(out);
        let length = u32::try_from(out.len() - 4)?;
        (&mut out[..4]).put_u32(length);
        self.stream.write_all(out).await?;
        self.response.resize(self.stream.read_u32().await? as usize, 0);
        self.stream.read_exact(&mut self.response).await?;
        self.response.get(4..).context("a short response")
    }

    /// Produces one idempotent batch, and returns its base offset.
    pub(crate) async fn produce(
        &mut self,
        partition: i32,
        sequence: Sequence,
        values: impl Iterator<Item = &[u8]>,
    ) -> anyhow::Result<i64> {
        let (mut writer, timestamp) =
            (Writer::new(self.request.len()), i64::try_from(crate::wire::now_us() / 1000).ok());
        for value in values {
            writer.push(
                &Record { value: Some(value.into()), timestamp, ..Record::default() },
                usize::MAX,
            );
        }
        let (batch, skipped) = (writer.finish(0, Some(sequence)), self.topic.len() + 14);
        let size = i32::try_from(batch.len())?;
        let before = |out: &mut Vec<u8>| {
            // No transactional ID, acks=all, and the timeout.
            out.put_i32(-1);
            out.put_i32(30_000);
        };
        let after = |out: &mut Vec<u8>| {
            for field in [1, partition, size] {
                out.put_i32(field);
            }
            out.put_slice(&batch);
        };
        let response = self.exchange((0, 3), before, after).await?;
        let mut result = response.get(skipped..).context("a short response")?;
        let code = result.try_get_i16()?;
        ensure!(code == 0, "a produce request failed with error {code}");
        Ok(result.try_get_i64()?)
    }

    /// Fetches from each partition at its offset. Returns the number of records in the first one, after checking their checksum.
    pub(crate) async fn fetch(
        &mut self,
        offsets: &[(i32, i64)],
        bytes_max: i32,
        wait_ms: i32,
    ) -> anyhow::Result<u32> {
        let (count, skipped) = (i32::try_from(offsets.len())?, self.topic.len() + 18);
        let before = |out: &mut Vec<u8>| {
            for field in [-1, wait_ms, 1, 50 << 20] {
                out.put_i32(field);
            }
            out.put_i8(0);
        };
        let after = |out: &mut Vec<u8>| {
            out.put_i32(count);
            for (partition, offset) in offsets {
                out.put_i32(*partition);
                out.put_i64(*offset);
                out.put_i32(bytes_max);
            }
        };
        let response = self.exchange((1, 4), before, after).await?;
        let mut result = response.get(skipped..).context("a short response")?;
        let code = result.try_get_i16()?;
        ensure!(code == 0, "a fetch request failed with error {code}");
        let (_end, _stable, _aborted) =
            (result.try_get_i64()?, result.try_get_i64()?, result.try_get_i32()?);
        let size = result.try_get_u32()? as usize;
        let batch = result.get(..size).context("a short response")?;
        Ok(if size == 0 { 0 } else { Batch::parse(batch)?.count })
    }
}
