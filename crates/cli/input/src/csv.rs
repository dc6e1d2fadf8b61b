//! CSV with a header row, as spreadsheets save it. Each row becomes a JSON object of strings.
//!
//! The `csv` crate accepts any input: an unclosed quote silently takes the rest of the file. Each record is therefore
//! checked and delimited here, and then given to the crate to split and unescape.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use csv::{Reader, ReaderBuilder, StringRecord, Terminator};
use serde_json::value::RawValue;
use serde_json::{Number, Value};

use super::lines::{Line, Lines};
use super::totals::Totals;
use super::{InputError, MESSAGE_BYTES_MAX, Parser, Row, Step};
use crate::did_you_mean;

/// The delimiters that are detected in a header.
const DELIMITERS: [u8; 4] = *b",;\t|";
const HEADER_ADVICE: &str = "if the header is further down, use --skip-lines";

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "CSV options")]
pub struct CsvArgs {
    /// Field delimiter: one character, or `tab`. By default it is taken from a `sep=` line or from the header.
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// Skip this many lines at the start, such as a title above the header.
    #[arg(long, value_name = "N")]
    skip_lines: Option<u64>,
    /// Column names for a file without a header, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Vec<String>,
    /// Columns to push as JSON numbers instead of strings, separated by commas. An empty field becomes null.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    number_columns: Vec<String>,
    /// Remove white space around column names and fields.
    #[arg(long)]
    trim: bool,
    /// Push a row that looks like the totals of the rows above it, instead of refusing it.
    #[arg(long)]
    accept_totals: bool,
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !matches!(byte, b'"' | b'\r' | b'\n') => Ok(*byte),
        _ => Err("use one ASCII character other than a quote, or `tab`"),
    }
}

/// The column that a flag means: the one with that name, or else the only one that differs in case,
/// Unicode form or surrounding white space. The error is advice, if there is any.
pub fn column_named<'a>(
    wanted: &str,
    names: impl Iterator<Item = &'a str> + Clone,
) -> Result<&'a str, Option<String>> {
    if let Some(exact) = names.clone().find(|name| *name == wanted) {
        return Ok(exact);
    }
    let folded = |name: &str| crate::spellings::folded(name.trim());
    let similar: Vec<&str> = names.clone().filter(|name| folded(name) == folded(wanted)).collect();
    match *similar {
        [only] => Ok(only),
        [] => Err(did_you_mean(wanted, names)),
        _ => Err(Some(format!("several columns match, so choose one of {similar:?}"))),
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Quoting {
    #[default]
    FieldStart,
    /// The field has only spaces so far.
    LeadingSpace,
    Unquoted,
    Quoted,
    /// After a quote that closes the field, unless another quote follows.
    AfterQuote,
}

/// The text of one record, which has several lines if a quoted field contains line breaks.
#[derive(Debug, Default)]
struct Record {
    line: u64,
    text: String,
    quoting: Quoting,
    /// The candidates that occur outside quotes.
    delimiters: BTreeSet<u8>,
    /// Whether spaces at the start of a field are dropped. A quote may then follow them.
    drops_spaces: bool,
    /// The index of the current field.
    column: usize,
    /// The fields that lost spaces.
    spaced: BTreeSet<usize>,
}

impl Record {
    fn append(&mut self, line: &Line, candidates: &[u8]) -> Result<(), InputError> {
        let invalid = |problem| Err(InputError::at(self.line, problem));
        let mut copied = 0;
        for (at, byte) in line.text.bytes().enumerate() {
            self.quoting = match (self.quoting, byte) {
                (Quoting::Quoted, b'"') => Quoting::AfterQuote,
                (Quoting::Quoted, _) | (Quoting::FieldStart | Quoting::AfterQuote, b'"') => {
                    Quoting::Quoted
                }
                _ if candidates.contains(&byte) => {
                    self.delimiters.insert(byte);
                    self.column += 1;
                    Quoting::FieldStart
                }
                (Quoting::FieldStart, b' ') if self.drops_spaces => {
                    self.text.push_str(line.text.get(copied..at).unwrap_or_default());
                    copied = at + 1;
                    self.spaced.insert(self.column);
                    Quoting::FieldStart
                }
                (Quoting::AfterQuote, _) => {
                    return invalid(
                        "has text after a closing quote: close each quoted field, and double the quotes inside it",
                    );
                }
                (Quoting::LeadingSpace, b'"') => {
                    return invalid("has a space before an opening quote: remove the space");
                }
                (Quoting::FieldStart | Quoting::LeadingSpace, b' ') => Quoting::LeadingSpace,
                _ => Quoting::Unquoted,
            };
        }
        self.text.push_str(line.text.get(copied..).unwrap_or_default());
        if self.quoting == Quoting::Quoted {
            self.text.push_str(line.ending);
        }
        if self.text.len() > MESSAGE_BYTES_MAX {
            return Err(InputError::too_long(self.line));
        }
        Ok(())
    }
}

struct Header {
    /// For messages: "the header on line 1", or "--columns".
    origin: String,
    /// Spreadsheets add columns without a name. These must be empty in every row.
    names: Vec<String>,
    /// Whether a space follows every delimiter, as in `id, customer`. It then belongs to the delimiter in the rows too.
    is_spaced: bool,
    /// The columns with other white space around their name. White space around their fields may be padding or data.
    padded: BTreeSet<usize>,
    /// The columns of `--number-columns`.
    numbers: BTreeSet<usize>,
}

pub(super) struct Rows<'a> {
    lines: Lines<'a>,
    args: &'a CsvArgs,
    /// Unknown before the header, and in a file of one column.
    delimiter: Option<u8>,
    splitter: Option<Reader<VecDeque<u8>>>,
    header: Option<Header>,
    unfinished: Option<Record>,
    totals: Totals,
}

impl<'a> Rows<'a> {
    pub(super) fn new(lines: Lines<'a>, args: &'a CsvArgs) -> Self {
        let delimiter = args.delimiter;
        let totals = Totals::default();
        Self { lines, args, delimiter, splitter: None, header: None, unfinished: None, totals }
    }

    /// Whether the line precedes the header and is not a record.
    fn is_preamble(&mut self, line: &Line) -> Result<bool, InputError> {
        let is_skipped = self.args.skip_lines.is_some_and(|count| line.number <= count);
        let declared = match line.text.trim_matches('"').split_at_checked("sep=".len()) {
            Some((key, value)) if key.eq_ignore_ascii_case("sep=") => delimiter(value).ok(),
            _ => None,
        };
        if let Some(declared) = declared
            && *self.delimiter.get_or_insert(declared) != declared
            && !is_skipped
        {
            return Err(InputError::at(line.number, "declares another delimiter than --delimiter"));
        }
        let is_blank =
            line.text.bytes().all(|byte| DELIMITERS.contains(&byte) || b"\" ".contains(&byte));
        Ok(is_skipped || declared.is_some() || is_blank)
    }

    fn detect_delimiter(&mut self, record: &Record) -> Result<(), InputError> {
        let found: Vec<char> = record.delimiters.iter().copied().map(char::from).collect();
        let problem = match (&self.header, &*found) {
            (_, []) => return Ok(()),
            (None, [_]) => {
                self.delimiter = record.delimiters.first().copied();
                return Ok(());
            }
            (None, _) => {
                format!("has several possible delimiters {found:?}: select one with --delimiter")
            }
            (Some(Header { origin, .. }), [first, ..]) => format!(
                "contains {first:?}, but {origin} has one column: {HEADER_ADVICE}; otherwise set --delimiter"
            ),
        };
        Err(InputError::at(record.line, problem))
    }

    fn split(&mut self, record: &Record) -> Result<StringRecord, InputError> {
        let delimiter = self.delimiter.unwrap_or(b',');
        let splitter = self.splitter.get_or_insert_with(|| {
            ReaderBuilder::new()
                .has_headers(false)
                .flexible(true)
                .delimiter(delimiter)
                .terminator(Terminator::Any(b'\n'))
                .from_reader(VecDeque::new())
        });
        splitter.get_mut().extend(record.text.as_bytes());
        splitter.get_mut().push_back(b'\n');
        let mut fields = StringRecord::new();
        splitter
            .read_record(&mut fields)
            .map_err(|error| InputError::at(record.line, format!("is not valid CSV: {error}")))?;
        if self.args.trim {
            fields.trim();
        }
        Ok(fields)
    }

    fn finish(&mut self, record: &Record) -> Result<Step, InputError> {
        if self.delimiter.is_none() {
            self.detect_delimiter(record)?;
        }
        let fields = self.split(record)?;
        if fields.iter().all(|field| field.trim().is_empty()) {
            return Ok(Step::Pending);
        }
        let invalid = |problem| InputError::at(record.line, problem);
        let header = match &mut self.header {
            Some(header) => header,
            header @ None => {
                let header =
                    header.insert(Header::new(&fields, record, self.args).map_err(invalid)?);
                if self.args.columns.is_empty() {
                    return Ok(Step::Pending);
                }
                header
            }
        };
        let payload = header.object(&fields).map_err(invalid)?;
        if !self.args.accept_totals {
            self.totals.check(&fields).map_err(invalid)?;
        }
        Ok(Step::Row(Row { line: record.line, payload }))
    }
}

impl Header {
    fn new(fields: &StringRecord, record: &Record, args: &CsvArgs) -> Result<Self, String> {
        let (mut is_spaced, mut padded) = (false, BTreeSet::new());
        let (origin, names) = if args.columns.is_empty() {
            let names: Vec<String> = fields.iter().map(|name| name.trim().to_owned()).collect();
            Self::check_names(&names)?;
            let mut later = names.iter().enumerate().skip(1).filter(|(_, name)| !name.is_empty());
            is_spaced = later.clone().next().is_some()
                && later.all(|(index, _)| record.spaced.contains(&index));
            padded.extend(fields.iter().enumerate().filter_map(|(index, name)| {
                (name.trim() != name || !is_spaced && record.spaced.contains(&index))
                    .then_some(index)
            }));
            (format!("the header on line {}", record.line), names)
        } else {
            (
                "--columns".to_owned(),
                args.columns.iter().map(|name| name.trim().to_owned()).collect(),
            )
        };
        let mut named = BTreeMap::new();
        for (index, name) in names.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
            if named.insert(name.as_str(), index).is_some() {
                return Err(format!("has two columns named {name:?}: rename one"));
            }
        }
        let number = |name: &String| {
            let found = column_named(name, named.keys().copied()).map_err(|advice| {
                let advice = advice.unwrap_or_else(|| HEADER_ADVICE.to_owned());
                format!("has no column {name:?} for --number-columns: {advice}")
            })?;
            Ok(named.get(found).copied())
        };
        let numbers = args.number_columns.iter().map(number).filter_map(Result::transpose);
        let numbers = numbers.collect::<Result<_, String>>()?;
        Ok(Self { origin, names, is_spaced, padded, numbers })
    }

    fn check_names(names: &[String]) -> Result<(), String> {
        for name in names {
            if name.starts_with(['{', '[']) && name.contains('"') {
                return Err("looks like JSON, not a CSV header: omit --format csv".to_owned());
            }
            if name.contains(|c: char| c.is_ascii_digit()) && name.parse::<f64>().is_ok() {
                return Err(format!(
                    "has the number {name} as a column name, so it may not be a header: name the columns with \
                     --columns, and add --skip-lines if it is one"
                ));
            }
        }
        Ok(())
    }

    /// The JSON object of a row, with its members in column order.
    fn object(&self, fields: &StringRecord) -> Result<Box<RawValue>, String> {
        let Self { origin, names, padded, numbers, .. } = self;
        let required = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        if fields.len() < required {
            let count = match fields.len() {
                1 => "1 field".to_owned(),
                count => format!("{count} fields"),
            };
            return Err(format!(
                "has {count}, but {origin} has {required}: complete or remove the row"
            ));
        }
        if fields.iter().map(|field| field.trim_start_matches('\u{feff}').trim()).eq(names) {
            return Err(format!("repeats {origin}: remove the line"));
        }
        let mut members = Vec::with_capacity(required);
        for (index, field) in fields.iter().enumerate() {
            let Some(name) = names.get(index).filter(|name| !name.is_empty()) else {
                if field.is_empty() {
                    continue;
                }
                return Err(format!(
                    "has a value in column {}, which {origin} does not name: quote fields that contain the \
                     delimiter, or name the column; {HEADER_ADVICE}",
                    index + 1
                ));
            };
            let value = match (numbers.contains(&index), field.trim()) {
                (false, trimmed) if trimmed != field && padded.contains(&index) => {
                    return Err(format!(
                        "has white space around {field:?}, as {origin} has around {name:?}: use --trim to remove it \
                         from all fields, or remove it from the header to keep it"
                    ));
                }
                (false, _) => Value::from(field).to_string(),
                (true, "") => "null".to_owned(),
                (true, number) if number.parse::<Number>().is_ok() => number.to_owned(),
                _ => {
                    return Err(format!(
                        "has {field:?} in column {name:?}, which is not a JSON number such as 1234.5: correct it, \
                         or remove the column from --number-columns"
                    ));
                }
            };
            members.push(format!("{}:{value}", Value::from(name.as_str())));
        }
        RawValue::from_string(format!("{{{}}}", members.join(",")))
            .map_err(|error| format!("cannot be converted to JSON: {error}"))
    }
}

impl Parser for Rows<'_> {
    fn step(&mut self) -> Result<Step, InputError> {
        let Some(line) = self.lines.next()? else {
            return match &self.unfinished {
                Some(record) => {
                    Err(InputError::at(record.line, "opens a quote that is never closed"))
                }
                None => Ok(Step::End),
            };
        };
        line.reject_nul()?;
        let mut record = match self.unfinished.take() {
            Some(record) => record,
            None if self.header.is_none() && self.is_preamble(&line)? => return Ok(Step::Pending),
            None if line.text.trim().is_empty() => return Ok(Step::Pending),
            None => {
                let is_spaced = |header: &Header| header.is_spaced;
                let is_header = self.args.columns.is_empty();
                let drops_spaces =
                    self.args.trim || self.header.as_ref().map_or(is_header, is_spaced);
                Record { line: line.number, drops_spaces, ..Record::default() }
            }
        };
        record.append(&line, self.delimiter.as_ref().map_or(&DELIMITERS, std::slice::from_ref))?;
        if record.quoting == Quoting::Quoted {
            self.unfinished = Some(record);
            return Ok(Step::Pending);
        }
        self.finish(&record)
    }

    fn is_ready(&self) -> bool {
        self.lines.is_ready()
    }
}

#[cfg(test)]
mod tests {
    use super::CsvArgs;
    use crate::tests::{assert_fails, read};

    fn as_csv(args: &CsvArgs) -> crate::Format<'_> {
        crate::Format::Csv(args)
    }

    #[test]
    fn spreadsheet_variants_give_the_same_row() {
        for (input, line) in [
            ("zip,name\n00123,Zoë\n", 2),
            ("\u{feff}zip;name\r\n00123;Zoë\r\n;\r\n", 2),
            ("zip\tname\r00123\tZoë", 2),
            ("sep=;\nzip;name\n\n00123;Zoë\n", 4),
            ("zip, name\n00123, Zoë\n", 2),
            ("zip, name\n00123,Zoë\n", 2),
            (" zip ,name\u{a0}\n00123,Zoë\n", 2),
            ("\"zip\"; \"name\"\n\"00123\";  \"Zoë\"\n", 2),
            (",,\n\"zip\",\"name\",\n\"00123\",\"Zoë\",\n", 3),
        ] {
            let expected = format!(r#"{line}:{{"zip":"00123","name":"Zoë"}}"#);
            assert_eq!(read(input, as_csv(&CsvArgs::default())), [expected], "{input}");
        }
    }

    #[test]
    fn quoted_fields_keep_their_text() {
        let rows = read("a,b\n\"x,\r\n\n\"\"y\"\"\",5\" disk\n 1 ,\n", as_csv(&CsvArgs::default()));
        assert_eq!(rows, [r#"2:{"a":"x,\r\n\n\"y\"","b":"5\" disk"}"#, r#"5:{"a":" 1 ","b":""}"#]);
    }

    #[test]
    fn ambiguous_or_damaged_input_is_an_error() {
        for (input, expected) in [
            ("a,b;c\n", "line 1 has several possible delimiters"),
            ("Report\na;b\n", "line 2 contains ';', but the header on line 1 has one column"),
            ("Report,\na,b\n", "line 2 has a value in column 2"),
            ("a,a\n", "line 1 has two columns named"),
            ("a, a\n", "line 1 has two columns named"),
            ("a,b \n1,x \n", "line 2 has white space around \"x \", as the header"),
            ("a, b,c\n1, x,y\n", "line 2 has white space around"),
            ("a,b\n1, \"x\"\n", "line 2 has a space before an opening quote"),
            ("17,x\n", "line 1 has the number 17"),
            ("a,b\n1\n", "line 2 has 1 field, but"),
            ("a,b\n1,2\na,b\n", "line 3 repeats the header"),
            ("a,b\n1,\"2\n3,4\n", "line 2 opens a quote"),
            ("a,b\n1,\"2\n3,\"4\"\n", "line 2 has text after a closing quote"),
        ] {
            assert_fails(input, as_csv(&CsvArgs::default()), expected);
        }
    }

    #[test]
    fn only_the_spaces_after_a_delimiter_are_dropped() {
        let rows = read("a, b\n1, \" x, y\"\n2, é z \n", as_csv(&CsvArgs::default()));
        assert_eq!(rows, [r#"2:{"a":"1","b":" x, y"}"#, r#"3:{"a":"2","b":"é z "}"#]);
    }

    #[test]
    fn a_number_column_may_differ_in_case_if_only_one_does() {
        let args = CsvArgs { number_columns: vec!["total".into()], ..CsvArgs::default() };
        assert_eq!(read("id, TOTAL\n1, 2.50\n", as_csv(&args)), [r#"2:{"id":"1","TOTAL":2.50}"#]);
        assert_eq!(read("Total,total\n1,2\n", as_csv(&args)), [r#"2:{"Total":"1","total":2}"#]);
        let ambiguous = r#"line 1 has no column "total" for --number-columns: several"#;
        assert_fails("Total,TOTAL\n1,2\n", as_csv(&args), ambiguous);
    }

    #[test]
    fn options_resolve_ambiguity() {
        let args = CsvArgs {
            delimiter: Some(b';'),
            skip_lines: Some(1),
            columns: vec!["a".into(), " n".into()],
            number_columns: vec!["n".into()],
            trim: true,
            accept_totals: true,
        };
        let rows = read("Report\nx,y; 1.50\nz;\nz;00123\n", as_csv(&args));
        assert_eq!(rows[..2], [r#"2:{"a":"x,y","n":1.50}"#, r#"3:{"a":"z","n":null}"#]);
        assert!(rows[2].starts_with(r#"line 4 has "00123" in column "n""#), "{rows:?}");
    }
}
