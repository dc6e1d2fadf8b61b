//! Switches: parts of the API that an operator turns off and on, on every node at once.

/// A part that can be switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flag {
    /// Reading and writing keys, and locks with them.
    Kv,
    /// Setting timers.
    TimersSchedule,
    /// Pushing what timers are due for.
    TimersFire,
    /// Queues in memory.
    Ephemeral,
}

impl Flag {
    /// Every one.
    pub const ALL: [Self; 4] = [Self::Kv, Self::TimersSchedule, Self::TimersFire, Self::Ephemeral];

    /// Its name in entries and rows, and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kv => "kv",
            Self::TimersSchedule => "timersSchedule",
            Self::TimersFire => "timersFire",
            Self::Ephemeral => "ephemeral",
        }
    }

    /// The one of this name.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|flag| flag.name() == name)
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// How all switches stand. Each is on until somebody turns it off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    off: u8,
}

impl Flags {
    /// Turns a switch.
    pub fn set(&mut self, flag: Flag, is_on: bool) {
        if is_on {
            self.off &= !flag.bit();
        } else {
            self.off |= flag.bit();
        }
    }

    /// Whether a switch is on.
    pub fn is_on(self, flag: Flag) -> bool {
        self.off & flag.bit() == 0
    }

    /// Those that are off.
    pub fn off(self) -> impl Iterator<Item = Flag> {
        Flag::ALL.into_iter().filter(move |flag| !self.is_on(*flag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_switch_is_turned_by_itself() {
        for flag in Flag::ALL {
            assert_eq!(Flag::of_name(flag.name()), Some(flag));
            let mut flags = Flags::default();
            flags.set(flag, false);
            assert_eq!(flags.off().collect::<Vec<_>>(), [flag]);
            flags.set(flag, true);
            assert_eq!(flags, Flags::default());
        }
        assert_eq!(Flag::of_name("KV"), None);
    }
}
