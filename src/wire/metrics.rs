//! The Prometheus text format. The client libraries add `_total` to every counter's name, which
//! some of the documented names do not have.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use quorate_model::Span;

/// A page of metrics. Every sample carries the `cluster` label.
pub struct Metrics {
    text: String,
    cluster: String,
    family: &'static str,
}

/// A duration in seconds.
pub fn seconds(span: Span) -> f64 {
    span.std().as_secs_f64()
}

/// A duration in milliseconds, with its fraction.
pub fn millis(span: Span) -> f64 {
    span.0 as f64 / 1e6
}

fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

impl Metrics {
    /// An empty page for this cluster.
    pub fn new(cluster: &str) -> Self {
        Self { text: String::new(), cluster: escaped(cluster), family: "" }
    }

    /// Begins a metric of a Prometheus type, such as `counter`. Its samples follow.
    pub fn family(&mut self, name: &'static str, kind: &str, help: &str) -> &mut Self {
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        self.family = name;
        self
    }

    /// Adds a sample to the current metric.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.suffixed("", labels, value);
    }

    /// Adds a sample whose name has a suffix, such as a histogram's `_bucket`.
    pub fn suffixed(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let _ = write!(self.text, "{}{suffix}{{cluster=\"{}\"", self.family, self.cluster);
        for (name, value) in labels {
            let _ = write!(self.text, ",{name}=\"{}\"", escaped(value));
        }
        let _ = writeln!(self.text, "}} {value}");
    }

    /// Adds a gauge with one sample, or with none if its value is unknown.
    pub fn gauge(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &[(&str, &str)],
        value: Option<impl Display>,
    ) {
        self.family(name, "gauge", help);
        if let Some(value) = value {
            self.sample(labels, value);
        }
    }

    /// Adds a gauge that is 1 or 0.
    pub fn flag(&mut self, name: &'static str, help: &str, labels: &[(&str, &str)], value: bool) {
        self.gauge(name, help, labels, Some(u8::from(value)));
    }

    /// The pages of several clusters as one, in which each metric has one heading.
    pub fn merge(pages: &[Self]) -> Self {
        let mut families: BTreeMap<[&str; 2], String> = BTreeMap::new();
        for page in pages {
            let mut lines = page.text.split_inclusive('\n');
            let mut heading = ["", ""];
            while let Some(line) = lines.next() {
                let sample = if line.starts_with("# HELP ") {
                    heading = [line, lines.next().unwrap_or_default()];
                    ""
                } else {
                    line
                };
                families.entry(heading).or_default().push_str(sample);
            }
        }
        let text = families.iter().map(|([help, kind], samples)| format!("{help}{kind}{samples}"));
        Self { text: text.collect(), ..Self::new("") }
    }

    /// The finished page.
    pub fn into_text(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn a_label_cannot_end_its_sample() {
        let mut page = Metrics::new("c");
        page.flag("up", "Help.", &[("node", "a\"} 0\nup\\")], true);
        let sample = r#"up{cluster="c",node="a\"} 0\nup\\"} 1"#;
        assert_eq!(page.into_text(), format!("# HELP up Help.\n# TYPE up gauge\n{sample}\n"));
    }

    #[test]
    fn a_label_cannot_begin_a_metric_when_pages_are_merged() {
        let page = || {
            let mut page = Metrics::new("c");
            page.flag("a", "Help.", &[("region", "# HELP z")], true);
            page.flag("b", "Help.", &[], true);
            page
        };
        assert_eq!(Metrics::merge(&[page()]).into_text(), page().into_text());
    }
}
