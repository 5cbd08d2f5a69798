//! Sizes as PostgreSQL writes them: `512`, `10kB`, `1.5 GB`.

/// The number of bytes, rounded. Units are powers of 1024, in any case, and `MiB` equals `MB`.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let factor: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" | "kib" => 1 << 10,
        "mb" | "mib" => 1 << 20,
        "gb" | "gib" => 1 << 30,
        "tb" | "tib" => 1 << 40,
        _ => return None,
    };
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(factor);
    }
    let bytes = (number.parse::<f64>().ok()? * factor as f64).round();
    (bytes < u64::MAX as f64).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn units_and_fractions_are_read() {
        for (text, expected) in
            [("512", 512), ("10kB", 10_240), ("1.5 GB", 3 << 29), ("2MiB", 2 << 20)]
        {
            assert_eq!(bytes(text), Some(expected), "{text}");
        }
        for wrong in ["", "MB", "-1", "2x", "1.2.3", "99999999TB", "99999999.5TB"] {
            assert_eq!(bytes(wrong), None, "{wrong}");
        }
    }
}
