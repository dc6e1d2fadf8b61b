//! Exports a queue, and imports that into another.

use queen_api::{ImportBatch, ImportStart, Selection};
use queen_model::Partitions;
use queen_transfer::{End, Header, Item, Kind};
use queen_views::{ExportSource, export};

use super::{Client, DEADLINE, Response, TENANT, queue_of};
use crate::words::Words;

impl Client {
    pub(super) async fn copy(&self, words: &mut Words) -> Response {
        let all_of = |queue: &str| Selection::new(TENANT, queue.to_owned(), Partitions::All);
        let (source, only_letters) = (all_of(&queue_of(words)), words.flag("only-letters"));
        // The file says that its messages are in lines, although they are not.
        let edits_lines = words.flag("as-lines");
        let target = words.next();
        let id = self.service.new_id();
        let page = export(self.views(), ExportSource::Node, &source, id, None)?.unwrap();
        let lines: Vec<_> = page.lines.split_inclusive(|byte| *byte == b'\n').collect();
        let [first, items @ .., last] = &*lines else { panic!("the export is cut off") };
        let header: Header = serde_json::from_slice(first).unwrap();
        assert_eq!(serde_json::from_slice::<End>(last).unwrap().kind, Kind::End);
        let mut items: Vec<Item> =
            items.iter().map(|line| serde_json::from_slice(line).unwrap()).collect();
        items.retain(|item| !only_letters || item.kind == Kind::DeadLetter);
        for item in &mut items {
            item.line |= edits_lines;
        }

        let mut start = ImportStart::new(all_of(&target), id);
        start.options = Some(header.options().unwrap());
        start.groups = header.groups.into_iter().map(|it| (it.name, it.conflation, None)).collect();
        self.service.begin_import(start, DEADLINE).await?;
        let (count, positions) = (items.len(), (String::new(), "end".to_owned()));
        self.service
            .import(ImportBatch::new((TENANT, target), id, positions, items), DEADLINE)
            .await?;
        Ok(vec![format!("{count} imported")])
    }
}
