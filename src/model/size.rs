//! Sizes as PostgreSQL writes them: `512`, `10kB`, `1.5 GB`.

/// A number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size(pub u64);

impl Size {
    /// Units are powers of 1024, in any case, and `M`, `MB` and `MiB` are equal. A fraction of a byte is rounded.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, unit) = text.split_at(end);
        let factor: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "k" | "kb" | "kib" => 1 << 10,
            "m" | "mb" | "mib" => 1 << 20,
            "g" | "gb" | "gib" => 1 << 30,
            "t" | "tb" | "tib" => 1 << 40,
            _ => return None,
        };
        if let Ok(whole) = number.parse::<u64>() {
            return whole.checked_mul(factor).map(Self);
        }
        let bytes = (number.parse::<f64>().ok()? * factor as f64).round();
        (bytes < u64::MAX as f64).then_some(Self(bytes as u64))
    }
}

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 >> 30 {
            ..10 => write!(f, "{} MiB", self.0 >> 20),
            gibibytes => write!(f, "{gibibytes} GiB"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Size;

    #[test]
    fn units_and_fractions_are_read() {
        for (text, expected) in
            [("512", 512), ("10kB", 10_240), ("1.5 GB", 3 << 29), ("2MiB", 2 << 20)]
        {
            assert_eq!(Size::parse(text), Some(Size(expected)), "{text}");
        }
        for wrong in ["", "MB", "-1", "2x", "1.2.3", "99999999TB", "99999999.5TB"] {
            assert_eq!(Size::parse(wrong), None, "{wrong}");
        }
    }
}
