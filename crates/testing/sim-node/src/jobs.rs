//! Jobs of a kind, in the form that the HTTP layer gives them.

use queen_broker::api::{
    BatchRole, NewBatch, NewJob, NewMessage, NewPart, PartIdentity, PlacedJob,
};
use queen_model::Features;
use queen_record::headers::{HeaderError, HeaderLimits, Headers, HeadersBuilder};
use queen_record::ids::Uuid;
use queen_record::job::JobHeadersBuilder;

/// The consumer group of all these jobs.
pub const GROUP: &str = "workers";
/// The kind of their failure jobs.
pub const FAILURE: &str = "failure";

/// The fields of a job that travel in its headers.
#[derive(Clone, Debug, Default)]
pub struct HeaderTerms {
    /// Whether a job of the kind [`FAILURE`] follows its dead letter.
    pub has_failure_job: bool,
    /// The time within which it must start.
    pub expiry_ms: Option<i64>,
    /// Its batch, and whether a running part adds it.
    pub part_of: Option<(Uuid, bool)>,
    /// The call on the batch whose finishing job it is.
    pub finishes: Option<NewBatch>,
    /// The names and values of the application's own headers.
    pub own: Vec<(String, String)>,
}

impl HeaderTerms {
    fn headers(&self, kind: &str) -> Result<Headers, HeaderError> {
        let mut own = HeadersBuilder::new(HeaderLimits::default());
        for (name, value) in &self.own {
            own.add(name, value)?;
        }
        let own = own.finish();
        let mut all = JobHeadersBuilder::new(kind, own.block(), HeaderLimits::default())?;
        all.group(GROUP)?;
        if self.has_failure_job {
            all.on_failure(FAILURE)?;
        }
        if let Some(millis) = self.expiry_ms {
            all.expiry_ms(millis)?;
        }
        if let Some((batch, _)) = self.part_of {
            all.part_of(batch)?;
        }
        if let Some(batch) = &self.finishes {
            all.finishes(batch.id)?;
        }
        Ok(all.finish())
    }
}

/// A job that is ready to be sent.
#[derive(Clone, Debug)]
pub struct BuiltJob {
    placed: PlacedJob,
    queue: String,
    id: String,
    payload: String,
    headers: Headers,
}

impl BuiltJob {
    /// A job for a queue whose separator is a slash. `features` are those of the node that gets it.
    ///
    /// # Errors
    /// The fields are invalid.
    pub fn new(
        mut job: NewJob<'_>,
        terms: &HeaderTerms,
        payload: String,
        features: Features,
    ) -> Result<Self, String> {
        job.expires = terms.expiry_ms.is_some();
        let mut placed = job.place(Some("/"), features).map_err(|refusal| refusal.to_string())?;
        if let Some((batch, is_from_part)) = terms.part_of {
            let identity = PartIdentity::new(
                job.queue,
                placed.former_partition(),
                job.priority,
                job.kind,
                job.id,
            );
            let group = GROUP.to_owned();
            placed.terms.join(BatchRole::Part(NewPart { batch, identity, group, is_from_part }));
        }
        if let Some(batch) = &terms.finishes {
            let other_partitions = placed.other_partitions().collect();
            placed.terms.join(BatchRole::Finishes(NewBatch { other_partitions, ..batch.clone() }));
        }
        let headers = terms.headers(job.kind).map_err(|error| error.to_string())?;
        let (queue, id) = (job.queue.to_owned(), job.id.to_owned());
        Ok(Self { placed, queue, id, payload, headers })
    }

    /// The item of a push or a transaction.
    pub fn message(&self) -> NewMessage<'_> {
        NewMessage {
            queue: &self.queue,
            partition: &self.placed.partition,
            transaction_id: Some(&self.id),
            payload: self.payload.as_bytes(),
            headers: self.headers.block(),
            job: Some(&self.placed.terms),
            ..NewMessage::default()
        }
    }
}
