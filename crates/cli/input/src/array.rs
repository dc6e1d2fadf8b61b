//! The elements of one JSON array, read one at a time so that the array may be larger than memory.

use std::io::BufRead;

use super::json::{Nesting, compact};
use super::{Input, InputError, MESSAGE_BYTES_MAX, Parser, Step};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    BeforeArray,
    BeforeFirst,
    AfterComma,
    InElement,
    AfterArray,
}

pub(super) struct Elements<'a> {
    input: Input<'a>,
    state: State,
    line: u64,
    element: Vec<u8>,
    element_line: u64,
    nesting: Nesting,
}

impl<'a> Elements<'a> {
    pub(super) fn new(input: Input<'a>) -> Self {
        Self {
            input,
            state: State::BeforeArray,
            line: 1,
            element: Vec::new(),
            element_line: 1,
            nesting: Nesting::default(),
        }
    }

    fn feed(&mut self, byte: u8) -> Result<Step, InputError> {
        let line = self.line;
        self.line += u64::from(byte == b'\n');
        match (self.state, byte) {
            (State::InElement, b',' | b']') if self.nesting.is_closed() => {
                self.state = if byte == b',' { State::AfterComma } else { State::AfterArray };
                return self.finish_element();
            }
            (State::InElement, _) if self.element.len() >= MESSAGE_BYTES_MAX => {
                return Err(InputError::too_long(self.element_line));
            }
            (State::InElement, _) => self.push(byte),
            (_, b' ' | b'\t' | b'\r' | b'\n') => {}
            (State::BeforeArray, b'[') => self.state = State::BeforeFirst,
            (State::BeforeArray, _) => {
                let problem = "does not start a JSON array: for JSON Lines, omit --format array";
                return Err(InputError::at(line, problem));
            }
            (State::BeforeFirst, b']') => self.state = State::AfterArray,
            (State::BeforeFirst | State::AfterComma, b',' | b']') => {
                return Err(InputError::at(line, "is not valid JSON: remove the extra comma"));
            }
            (State::BeforeFirst | State::AfterComma, _) => {
                (self.state, self.element_line) = (State::InElement, line);
                self.push(byte);
            }
            (State::AfterArray, _) => {
                return Err(InputError::at(line, "continues after the end of the JSON array"));
            }
        }
        Ok(Step::Pending)
    }

    fn push(&mut self, byte: u8) {
        self.nesting.feed(byte);
        self.element.push(byte);
    }

    fn finish_element(&mut self) -> Result<Step, InputError> {
        let text = String::from_utf8(std::mem::take(&mut self.element))
            .map_err(|_| InputError::not_utf8(self.element_line))?;
        compact(&text, self.element_line).map(Step::Row)
    }
}

impl Parser for Elements<'_> {
    fn step(&mut self) -> Result<Step, InputError> {
        let buffer =
            self.input.fill_buf().map_err(|error| InputError::of_read(self.line, error))?;
        if let Some(&byte) = buffer.first() {
            self.input.consume(1);
            return self.feed(byte);
        }
        match self.state {
            State::BeforeArray | State::AfterArray => return Ok(Step::End),
            // A syntax error in the element is the more likely cause. A valid element may still be cut short.
            State::InElement => drop(self.finish_element()?),
            State::BeforeFirst | State::AfterComma => {}
        }
        Err(InputError::at(self.line, "ends the input before the JSON array is closed"))
    }

    fn is_ready(&self) -> bool {
        !self.input.buffer().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use crate::Format::Array;
    use crate::tests::{assert_fails, read};

    #[test]
    fn each_element_is_a_message() {
        let input = " [\n {\"a\": [1, \"],\"]},\n 2, null\n]\n";
        assert_eq!(read(input, Array), [r#"2:{"a":[1,"],"]}"#, "3:2", "3:null"]);
        assert_eq!(read("[ ]", Array), [""; 0]);
    }

    #[test]
    fn a_damaged_array_is_an_error() {
        assert_eq!(
            read("[1,\n23", Array),
            ["1:1", "line 2 ends the input before the JSON array is closed"]
        );
        assert_fails("[1,\n]", Array, "line 2 is not valid JSON");
        assert_fails("[1,\n2 3]", Array, "line 2 starts a value that is not valid JSON");
        assert_fails("[1]\n[2]", Array, "line 2 continues after");
        assert_fails("{}", Array, "line 1 does not start a JSON array");
    }
}
