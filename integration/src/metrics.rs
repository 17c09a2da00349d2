//! Scrapes a broker's metrics page.

use std::collections::BTreeMap;

use crate::OttlaProcess;
use crate::http::Http;

/// The samples of one metrics page, by name and labels as written.
#[derive(Clone, Debug, Default)]
pub struct Page(pub BTreeMap<String, f64>);

impl Page {
    /// Scrapes a broker that was started with `ottla.metrics.listener`; `None` if it does not run.
    ///
    /// # Panics
    /// If the broker runs and does not serve a page.
    pub fn scrape(broker: &mut OttlaProcess) -> Option<Self> {
        if !broker.is_alive() {
            return None;
        }
        let log = broker.log();
        let (_, rest) = log.rsplit_once("metrics at http://").expect("a metrics listener");
        let (address, _) = rest.split_once('/').expect("an address");
        let body = Http::new(format!("http://{address}")).get("/metrics").body;
        let sample = |line: &str| {
            let (series, value) = line.rsplit_once(' ').expect("a sample");
            (series.to_owned(), value.parse().expect("a number"))
        };
        Some(Self(body.lines().filter(|line| !line.starts_with('#')).map(sample).collect()))
    }
}

/// Sums the series that start with `prefix` over several pages; `None` if there is no such series.
/// A prefix without `{` is a whole metric name.
pub fn sum<'a>(pages: impl IntoIterator<Item = &'a Page>, prefix: &str) -> Option<f64> {
    let matches = |series: &str| match prefix.contains('{') {
        true => series.starts_with(prefix),
        false => series.split('{').next() == Some(prefix),
    };
    let samples = pages.into_iter().flat_map(|page| &page.0);
    samples.filter(|(series, _)| matches(series)).map(|(_, value)| *value).reduce(|a, b| a + b)
}
