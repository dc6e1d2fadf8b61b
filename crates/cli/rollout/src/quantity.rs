//! Parses Kubernetes storage quantities.

const DECIMAL: [&str; 6] = ["k", "M", "G", "T", "P", "E"];
const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// The bytes of a quantity such as `50Gi`, `1.5T` or `12e9`, rounded up. `None` if it is malformed or too large.
pub fn bytes_of(quantity: &str) -> Option<u64> {
    let end = quantity.find(|letter: char| !letter.is_ascii_digit() && letter != '.');
    let (number, suffix) = quantity.split_at(end.unwrap_or(quantity.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let mut divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let power =
        |units: [&str; 6]| (1..).zip(units).find(|(_, unit)| *unit == suffix).map(|it| it.0);
    let factor = if suffix.is_empty() {
        1
    } else if suffix == "m" {
        divisor = divisor.checked_mul(1000)?;
        1
    } else if let Some(power) = power(DECIMAL) {
        1000_u128.pow(power)
    } else if let Some(power) = power(BINARY) {
        1024_u128.pow(power)
    } else {
        10_u128.checked_pow(suffix.strip_prefix(['e', 'E'])?.parse().ok()?)?
    };
    digits.checked_mul(factor)?.div_ceil(divisor).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_sizes_in_different_units_are_equal() {
        assert_eq!(bytes_of("50Gi"), Some(50 << 30));
        assert_eq!(bytes_of("1.5Gi"), bytes_of("1536Mi"));
        assert_eq!(bytes_of("12e9"), bytes_of("12G"));
        // The API server rewrites 1.1Gi in this form.
        assert_eq!(bytes_of("1.1Gi"), bytes_of("1181116006400m"));
    }

    #[test]
    fn malformed_and_huge_quantities_are_rejected() {
        for text in ["", "Gi", "-1Gi", "1GB", "1.2.3", "1 Gi", "99Ei", "1e99", "5é"] {
            assert_eq!(bytes_of(text), None, "{text}");
        }
    }
}
