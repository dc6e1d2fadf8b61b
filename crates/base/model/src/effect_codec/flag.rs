//! A turned switch as bytes: its name, and whether it is on.
//!
//! A switch of another build stops the node: what it turns off here must not go on.

use crate::codec::{DecodeError, Put, Take};
use crate::effect::Effect;
use crate::flag::Flag;

pub(super) fn encode(flag: Flag, is_on: bool, out: &mut Vec<u8>) {
    out.put_text(flag.name());
    out.put_bool(is_on);
}

pub(super) fn decode(body: &mut Take<'_>) -> Result<Effect, DecodeError> {
    let at = body.at();
    let name = body.text("flag")?;
    let flag = Flag::of_name(name).ok_or_else(|| DecodeError::Invalid {
        what: "flag",
        at,
        detail: format!("{name:?} is not known to this build"),
    })?;
    Ok(Effect::FlagSet { flag, is_on: body.bool("on")? })
}
