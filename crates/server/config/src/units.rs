//! Converts sizes and durations, such as `64MiB` and `30s`, to the unit of a setting.

use bytesize::ByteSize;

/// Returns the plain number. A value without a unit is returned unchanged.
pub(crate) fn convert(text: &str, unit: &str) -> Result<String, String> {
    let is_digit = |letter: char| letter.is_ascii_digit();
    if !text.starts_with(is_digit) || text.ends_with(is_digit) {
        return Ok(text.to_owned());
    }
    let (amount, per_unit) = match unit {
        "bytes" => (bytes(text)?, 1),
        "KiB" => (bytes(text)?, 1 << 10),
        "KiB/s" => (bytes(text.strip_suffix("/s").unwrap_or(text))?, 1 << 10),
        "MiB" => (bytes(text)?, 1 << 20),
        "ms" => (nanoseconds(text)?, 1_000_000),
        "s" => (nanoseconds(text)?, 1_000_000_000),
        "days" => (nanoseconds(text)?, 86_400_000_000_000),
        "%" => return Ok(text.strip_suffix('%').unwrap_or(text).to_owned()),
        _ => return Ok(text.to_owned()),
    };
    // Rounding could turn a small limit into 0, which often means no limit.
    if amount % per_unit != 0 || amount == 0 && text.contains(|digit| ('1'..='9').contains(&digit))
    {
        return Err(format!("is not a whole number in this setting's unit; write it in {unit}"));
    }
    Ok((amount / per_unit).to_string())
}

fn bytes(text: &str) -> Result<u128, &'static str> {
    // `64M` is decimal in some programs and binary in others.
    let size = text.parse::<ByteSize>().ok().filter(|_| text.ends_with(['B', 'b', 'i']));
    Ok(size.ok_or("is not a size such as 64MiB or 1GB")?.as_u64().into())
}

fn nanoseconds(text: &str) -> Result<u128, &'static str> {
    // The library reads `5M` as months.
    let duration = humantime::parse_duration(text).ok().filter(|_| !text.contains('M'));
    Ok(duration.ok_or("is not a duration such as 500ms, 30s, 5m, 2h or 7d")?.as_nanos())
}
