//! Scrapes the metrics of brokers on other hosts. A sum that lacks a broker would look like a low cost, so one
//! unusable scrape leaves the run without a figure.

use std::collections::BTreeSet;
use std::io::BufReader;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ureq::Agent;
use ureq::http::{StatusCode, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::exposition::Sample;
use crate::result::{BrokerCost, CostSource};

const TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_BYTES_MAX: u64 = 256 << 20;
/// A broker reads its CPU time at an unknown moment of a scrape. This share of the measurement window limits
/// a scrape's duration, and thus the error.
const DELAY_SHARE_MAX: f64 = 0.1;

static SYSTEM_TRUST: LazyLock<TlsConfig> = LazyLock::new(system_trust);

/// The address of one broker's Prometheus metrics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MetricsUrl(String);

impl FromStr for MetricsUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let uri = text.parse::<Uri>().ok().filter(|it| matches!(it.scheme_str(), Some("http" | "https")));
        match uri.as_ref().and_then(Uri::authority) {
            None => Err("expected a URL such as http://HOST:PORT/metrics"),
            Some(it) if it.as_str().contains('@') => {
                Err("a URL must not have credentials, because results record the command line")
            }
            Some(_) => Ok(Self(text.to_owned())),
        }
    }
}

/// Reads the system's CAs and seeds the random generator, which would otherwise delay the first HTTPS scrape.
pub(super) fn prepare(urls: &[MetricsUrl]) {
    if urls.iter().any(|MetricsUrl(url)| security::web::is_https(url)) {
        LazyLock::force(&SYSTEM_TRUST);
        // The handshake reports a failure.
        let _ = rustls::crypto::aws_lc_rs::default_provider().secure_random.fill(&mut [0]);
    }
}

/// One scrape of every broker, each on a thread of its own.
pub(super) struct Scrapes {
    started: Instant,
    threads: Vec<JoinHandle<Option<Scrape>>>,
}

struct Scrape {
    url: String,
    sample: Sample,
    delay: Duration,
}

impl Scrapes {
    pub(super) fn start(urls: &[MetricsUrl]) -> Self {
        let started = Instant::now();
        let spawn = |MetricsUrl(url)| {
            thread::spawn(move || {
                let sample = fetch(&url, TIMEOUT).inspect_err(|why| warn(&url, why)).ok()?;
                Some(Scrape { url, sample, delay: started.elapsed() })
            })
        };
        let distinct: BTreeSet<MetricsUrl> = urls.iter().cloned().collect();
        Self { started, threads: distinct.into_iter().map(spawn).collect() }
    }

    pub(super) fn resident_bytes(self) -> Option<u64> {
        Some(self.wait()?.iter().map(|it| it.sample.resident_bytes).sum())
    }

    /// Waits for both sets of scrapes, and returns the brokers' total usage between them.
    pub(super) fn since(self, before: Self) -> Option<BrokerCost> {
        let window = self.started - before.started;
        let (from, until) = (before.wait()?, self.wait()?);
        let mut cost = BrokerCost {
            source: CostSource::Metrics,
            scraped_brokers: Some(until.len() as u32),
            cores: Some(0),
            ..BrokerCost::default()
        };
        for (from, until) in from.iter().zip(&until) {
            cost.user_s += until.cpu_s_since(from, window).inspect_err(|why| warn(&until.url, why)).ok()?;
            cost.resident_bytes += until.sample.resident_bytes;
            // A stalled core of Millstream is missing from a scrape.
            cost.cores =
                cost.cores.zip(from.sample.cores.max(until.sample.cores)).map(|(sum, one)| sum + one);
        }
        Some(cost)
    }

    fn wait(self) -> Option<Vec<Scrape>> {
        self.threads.into_iter().map(|it| it.join().expect("a scrape does not panic")).collect()
    }
}

impl Scrape {
    fn cpu_s_since(&self, before: &Self, window: Duration) -> Result<f64, String> {
        if !self.sample.continues(&before.sample, (window + self.delay).as_secs_f64()) {
            return Err("the broker restarted during the measurement".to_owned());
        }
        let delay = self.delay.max(before.delay);
        if delay > window.mul_f64(DELAY_SHARE_MAX) {
            return Err(format!("a scrape took {delay:.1?}, too long for a measurement of {window:.1?}"));
        }
        Ok(self.sample.cpu_s - before.sample.cpu_s)
    }
}

fn warn(url: &str, why: &str) {
    eprintln!("warning: the brokers' resource usage is not measured: {url}: {why}");
}

/// Contacts only the URL's own host: it uses no proxy and follows no redirect.
fn fetch(url: &str, timeout: Duration) -> Result<Sample, String> {
    let mut config = Agent::config_builder().timeout_global(Some(timeout)).proxy(None).max_redirects(0);
    if security::web::is_https(url) {
        config = config.tls_config(SYSTEM_TRUST.clone());
    }
    let request = config.build().new_agent().get(url).header("Accept", "text/plain");
    let response = request.call().map_err(|error| error.to_string())?;
    if response.status() != StatusCode::OK {
        return Err(format!("http status: {}", response.status()));
    }
    Sample::parse(BufReader::new(response.into_body().into_with_config().limit(PAGE_BYTES_MAX).reader()))
}

fn system_trust() -> TlsConfig {
    let found = rustls_native_certs::load_native_certs().certs;
    let roots: Vec<_> = found.iter().map(|it| Certificate::from_der(it).to_owned()).collect();
    TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .build()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, Write};
    use std::net::TcpListener;

    use super::*;

    fn page(start_time_s: u32, cpu_s: u32) -> String {
        let body = format!(
            "millstream_connections{{core=\"0\"}} 0\nprocess_start_time_seconds {start_time_s}\n\
             process_resident_memory_bytes 1000\nprocess_cpu_seconds_total {cpu_s}\n"
        );
        format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    fn listen() -> (TcpListener, MetricsUrl) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/metrics", listener.local_addr().unwrap());
        (listener, url.parse().unwrap())
    }

    fn respond(listener: &TcpListener, response: &str) {
        let (mut stream, _) = listener.accept().unwrap();
        assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()));
        stream.write_all(response.as_bytes()).unwrap();
    }

    /// Measures two brokers, of which the second ends with `last`. They respond only after `start` returned.
    fn measure(last: &str, window_s: u64) -> Option<BrokerCost> {
        let ((one, first), (other, second)) = (listen(), listen());
        let urls = [first.clone(), second, first];
        let from = Scrapes::start(&urls);
        respond(&one, &page(1, 10));
        respond(&other, &page(2, 20));
        let mut until = Scrapes::start(&urls);
        respond(&one, &page(1, 13));
        respond(&other, last);
        until.started = from.started + Duration::from_secs(window_s);
        until.since(from)
    }

    #[test]
    fn each_broker_counts_once() {
        let cost = measure(&page(2, 24), 600).unwrap();
        assert_eq!((cost.user_s, cost.resident_bytes, cost.source), (7.0, 2000, CostSource::Metrics));
        assert_eq!((cost.scraped_brokers, cost.cores), (Some(2), Some(2)));
    }

    #[test]
    fn one_unusable_scrape_leaves_no_figure() {
        let (restarted, whole) = (page(3, 24), page(2, 2400));
        let (truncated, failed) = (&whole[..whole.len() - 2], whole.replace("200 OK", "503 Busy"));
        for last in [restarted.as_str(), truncated, failed.as_str(), ""] {
            assert_eq!(measure(last, 600), None, "{last}");
        }
        assert_eq!(measure(&whole, 0), None, "the scrapes outlast the window");
    }

    #[test]
    fn a_redirect_is_not_followed() {
        let (elsewhere, MetricsUrl(url)) = listen();
        let redirect = format!("HTTP/1.1 302 Found\r\nLocation: {url}\r\nContent-Length: 0\r\n\r\n");
        assert_eq!(measure(&redirect, 600), None);
        elsewhere.set_nonblocking(true).unwrap();
        assert!(elsewhere.accept().is_err());
    }

    #[test]
    fn a_silent_broker_times_out() {
        let (_listener, MetricsUrl(url)) = listen();
        let why = fetch(&url, Duration::from_millis(20)).unwrap_err();
        assert!(why.contains("timeout"), "{why}");
    }

    #[test]
    fn only_web_urls_without_credentials_are_accepted() {
        for text in ["", "host:9080", "/metrics", "file:///metrics", "http://user:secret@host/metrics"] {
            assert!(text.parse::<MetricsUrl>().is_err(), "{text}");
        }
    }
}
