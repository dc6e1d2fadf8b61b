//! The text form: `data.kind in ('a', 'b') and headers.type exists`. Nothing in it nests, so the parser does not recurse.

use crate::condition::{Condition, Field, Literal, Operand, Operator};
use crate::{InvalidFilter, Limits, invalid, quoted};

const SYMBOLS: [char; 4] = ['=', '!', '<', '>'];

pub(crate) fn parse(text: &str, limits: Limits) -> Result<Vec<Condition>, InvalidFilter> {
    let (mut parser, mut conditions) = (Parser { rest: text }, Vec::new());
    loop {
        let index = conditions.len();
        let name = parser.word();
        if name.is_empty() {
            return Err(invalid(index, parser.expected("a field")));
        }
        let field = Field::parse(name).map_err(|reason| invalid(index, reason))?;
        let named = |reason| invalid(index, format!("field {}: {reason}", quoted(name)));
        conditions.push(parser.condition(field, limits).map_err(named)?);
        if parser.rest.trim_start().is_empty() {
            return Ok(conditions);
        }
        let expected = parser.expected("and");
        match parser.word() {
            word if word.eq_ignore_ascii_case("and") => {}
            word if word.eq_ignore_ascii_case("or") => {
                return Err(named("or is not supported: use in, or a second group".to_owned()));
            }
            _ => return Err(named(expected)),
        }
    }
}

pub(crate) fn write(condition: &Condition) -> String {
    let string = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"));
    let values: Vec<_> = condition.values.iter().map(|value| value.write(string)).collect();
    let (field, operator, values) = (&condition.field, condition.operator, values.join(", "));
    match operator {
        Operator::Exists => format!("{field} exists"),
        Operator::In => format!("{field} in ({values})"),
        _ => format!("{field} {} {values}", operator.name()),
    }
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let text = self.rest.trim_start();
        let (taken, rest) = text.split_at(text.find(|it| !belongs(it)).unwrap_or(text.len()));
        self.rest = rest;
        taken
    }

    /// A field, a keyword or a number; empty if something else follows.
    fn word(&mut self) -> &'a str {
        self.take_while(|it| {
            !it.is_whitespace() && !SYMBOLS.contains(&it) && !"()[],'\"".contains(it)
        })
    }

    fn skip(&mut self, symbol: char) -> bool {
        self.rest.trim_start().strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn expected(&self, token: &str) -> String {
        match self.rest.trim_start() {
            "" => format!("expected {token} at the end"),
            rest => format!("expected {token} at {}", quoted(rest)),
        }
    }

    fn condition(&mut self, field: Field, limits: Limits) -> Result<Condition, String> {
        let operator = match self.take_while(|it| SYMBOLS.contains(&it)) {
            start @ ("" | "!") => format!("{start}{}", self.word()),
            symbols => symbols.to_owned(),
        };
        if operator.is_empty() {
            return Err(self.expected("an operator"));
        }
        let operator = Operator::parse(&operator)?;
        let operand = match operator {
            Operator::Exists => Operand::None,
            _ if self.skip('(') => self.list(')')?,
            _ if self.skip('[') => self.list(']')?,
            _ => Operand::One(self.literal()?),
        };
        Condition::new(field, operator, operand, limits)
    }

    fn list(&mut self, close: char) -> Result<Operand, String> {
        let mut values = Vec::new();
        while !self.skip(close) {
            if !values.is_empty() && !self.skip(',') {
                return Err(self.expected(&format!("a comma or {close}")));
            }
            values.push(self.literal()?);
        }
        Ok(Operand::List(values))
    }

    fn literal(&mut self) -> Result<Literal, String> {
        if let Some(quote) = ['\'', '"'].into_iter().find(|quote| self.skip(*quote)) {
            return self.string(quote).map(Literal::Text);
        }
        match self.word() {
            "" => Err(self.expected("a value")),
            word => Literal::of_word(word),
        }
    }

    /// The rest of a string. A backslash makes the next character literal, and so does doubling the quote.
    fn string(&mut self, quote: char) -> Result<String, String> {
        let (mut chars, mut text) = (self.rest.chars(), String::new());
        while let Some(next) = chars.next() {
            if next == '\\' || next == quote && chars.as_str().starts_with(quote) {
                text.extend(chars.next());
            } else if next == quote {
                self.rest = chars.as_str();
                return Ok(text);
            } else {
                text.push(next);
            }
        }
        Err(format!("the string {} has no closing {quote}", quoted(self.rest)))
    }
}
