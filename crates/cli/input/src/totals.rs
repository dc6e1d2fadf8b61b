//! Recognizes a row of totals in CSV, by its label or because it holds the sum of the rows above it.
//!
//! This is a guess, so a flag turns it off. Memory grows only with the columns.

use csv::StringRecord;

/// The labels that spreadsheets and reports give to totals, in lower case.
const LABELS: &str = "total totals subtotal sub-total sum summe gesamt gesamtsumme gesamtergebnis zwischensumme totale totaal \
                      somme sous-total suma soma summa razem итого всего 合計 合计 总计";
/// Words that can accompany a label, as in "Grand Total".
const QUALIFIERS: [&str; 5] = ["grand", "sub", "general", "général", "geral"];
const SHOWN_CHARS_MAX: usize = 40;
/// Sums are usually rounded to cents.
const TOLERANCE: f64 = 0.005;

#[derive(Clone, Debug, Default)]
struct Column {
    sum: f64,
    numbers: u64,
    has_text: bool,
    has_blank: bool,
}

impl Column {
    fn is_sum(&self, field: &str) -> bool {
        let is_equal = |value: f64| value.abs() > TOLERANCE && (value - self.sum).abs() < TOLERANCE;
        self.numbers >= 2 && number(field).is_some_and(is_equal)
    }

    /// Whether the field is blank or text, and no earlier one was.
    fn is_unusual(&self, field: &str) -> bool {
        if field.trim().is_empty() {
            !self.has_blank && (self.numbers > 0 || self.has_text)
        } else {
            self.numbers > 0 && !self.has_text && number(field).is_none()
        }
    }

    fn add(&mut self, field: &str) {
        match number(field) {
            Some(value) => (self.sum, self.numbers) = (self.sum + value, self.numbers + 1),
            None if field.trim().is_empty() => self.has_blank = true,
            None => self.has_text = true,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Totals {
    columns: Vec<Column>,
}

impl Totals {
    /// Refuses a row that looks like totals. Other rows are added to the sums.
    pub(super) fn check(&mut self, fields: &StringRecord) -> Result<(), String> {
        self.columns.resize(self.columns.len().max(fields.len()), Column::default());
        if let Some(evidence) = self.evidence(fields) {
            return Err(format!(
                "looks like a row of totals ({evidence}): remove it, or use --accept-totals if it \
                 is a message"
            ));
        }
        self.columns.iter_mut().zip(fields).for_each(|(column, field)| column.add(field));
        Ok(())
    }

    fn evidence(&self, fields: &StringRecord) -> Option<String> {
        let cells = || self.columns.iter().zip(fields);
        let shown = |field: &str| field.trim().chars().take(SHOWN_CHARS_MAX).collect::<String>();
        let is_unusual = cells().any(|(column, field)| column.is_unusual(field));
        // Not the first column, where the IDs 1, 2 and 3 would match.
        let sum = cells().skip(1).find(|(column, field)| column.is_sum(field));
        let first = fields.iter().find(|field| !field.trim().is_empty())?;
        let text = shown(first).to_lowercase();
        let words = || {
            text.split(|it: char| !it.is_alphanumeric() && it != '-').filter(|it| !it.is_empty())
        };
        let is_label = |word: &str| LABELS.split(' ').any(|label| label == word);
        // Alone, a label is enough. With other words it can be a name, such as "Total Energy Ltd".
        if words().any(is_label)
            && (is_unusual
                || sum.is_some()
                || words().all(|it| is_label(it) || QUALIFIERS.contains(&it)))
        {
            return Some(format!("it starts with {:?}", shown(first)));
        }
        let is_formula = |field: &&str| {
            let start = |name: &str| {
                field.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name))
            };
            start("=SUM(") || start("=SUBTOTAL(")
        };
        if let Some(formula) = fields.iter().find(is_formula) {
            return Some(format!("it has the formula {:?}", shown(formula)));
        }
        let (_, sum) = sum.filter(|_| is_unusual)?;
        Some(format!("{:?} is the sum of its column", shown(sum)))
    }
}

/// A number as a spreadsheet shows it, such as `$1,234.50` or `1.234,50 €`.
fn number(field: &str) -> Option<f64> {
    let is_decoration = |letter: char| letter.is_whitespace() || "$€£¥'".contains(letter);
    if !field.chars().all(|it| it.is_ascii_digit() || "+-.,".contains(it) || is_decoration(it)) {
        return None;
    }
    let text = field.replace(is_decoration, "");
    // A comma before exactly three final digits is taken to separate thousands.
    let has_decimal_comma =
        text.rsplit_once(',').is_some_and(|(_, last)| last.len() != 3 && !last.contains('.'));
    let plain = if has_decimal_comma {
        text.replace('.', "").replace(',', ".")
    } else {
        text.replace(',', "")
    };
    plain.parse().ok()
}
