//! `POST .../records` and `POST .../records:batch`.

use std::collections::HashSet;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use client::Client;
use client::producer::Producer;
use memchr::memchr3_iter;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::json_text::{Records, Splitter};
use super::reporter::{Reporter, Reports};
use super::stream;
use super::writer::{Finish, Progress, with_writer};
use crate::caller::Caller;
use crate::rest::call::{Call, Path};
use crate::rest::error::RestError;
use crate::rest::media;

const CONTENT_TYPES: [&str; 3] = [media::JSON, "application/x-ndjson", "application/jsonl"];
/// A body that declares at most this length gets its reports at once, which is cheaper than a stream.
const SMALL_BODY_BYTES: u64 = 128 << 10;
const CLUSTER_ID_LIFETIME: Duration = Duration::from_secs(600);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<'a> {
    #[serde(borrow)]
    entries: Records<&'a RawValue>,
}

#[derive(Deserialize)]
struct Entry {
    id: String,
}

#[derive(Serialize)]
struct EntryReport<'a, T> {
    id: &'a str,
    #[serde(flatten)]
    report: T,
}

#[derive(Default, Serialize)]
struct BatchReport {
    successes: Vec<Box<RawValue>>,
    failures: Vec<Box<RawValue>>,
}

pub(super) async fn produce(
    call: Call,
    Path((cluster, topic)): Path<(String, String)>,
    body: Body,
) -> Result<Response, RestError> {
    media::check_content_type(&call.headers, &CONTENT_TYPES)?;
    if body.size_hint().exact().is_none_or(|bytes| bytes > SMALL_BODY_BYTES) {
        // What would fail every record gets an error status.
        let check = move |call: &Call, caller: &mut Caller<'_>| {
            with_reporter(call, caller, (&cluster, &topic), 0, |_| Box::new(|_| ())).map(|_| (cluster, topic))
        };
        let (cluster, topic) = call.run(check).await?;
        let reports = stream::start(call, cluster, topic, body).await;
        return Ok(([(header::CONTENT_TYPE, media::JSON)], reports).into_response());
    }
    let body = call.read(body).await?;
    if body.trim_ascii().is_empty() {
        return Err(RestError::new(422, "the body has no record"));
    }
    let records_max = 1 + memchr3_iter(b'{', b'[', b'\n', &body).count();
    let write = move |mut reporter: Reporter<'_>| -> Finish<Vec<u8>> {
        let mut splitter = Splitter::default();
        splitter.extend(body.to_vec());
        splitter.close();
        while let Some(record) = splitter.next_value() {
            reporter.push(record);
        }
        let mut reports = reporter.into_reports();
        Box::new(move |producer| reports.lines(producer))
    };
    let progress =
        call.run(move |call, caller| with_reporter(call, caller, (&cluster, &topic), records_max, write));
    let lines = progress.await?.finish(&call).await?;
    call.response(StatusCode::OK, media::JSON, lines).map_err(RestError::after_write)
}

pub(super) async fn produce_batch(
    call: Call,
    Path((cluster, topic)): Path<(String, String)>,
    body: Body,
) -> Result<Response, RestError> {
    media::check_content_type(&call.headers, &[media::JSON])?;
    let body = call.read(body).await?;
    let progress = call.run(move |call, caller| {
        let Batch { entries: Records(entries) } = media::parse(&body)?;
        let ids = entries.iter().map(|entry| serde_json::from_str(entry.get()).map(|Entry { id }| id).ok());
        let ids: Vec<String> = ids.collect::<Option<_>>().unwrap_or_default();
        if ids.iter().collect::<HashSet<_>>().len() < entries.len() {
            return Err(RestError::bad_request("every entry needs a distinct string as its `id`"));
        }
        with_reporter(call, caller, (&cluster, &topic), entries.len(), |mut reporter| {
            entries.iter().for_each(|entry| reporter.push(entry.get().as_bytes()));
            let reports = reporter.into_reports();
            Box::new(move |producer| media::to_json(&report_batch(reports, producer, &ids)))
        })
    });
    let json = progress.await?.finish(&call).await?;
    call.response(StatusCode::MULTI_STATUS, media::JSON, json).map_err(RestError::after_write)
}

fn report_batch(mut reports: Reports, producer: &mut Producer, ids: &[String]) -> BatchReport {
    let mut all = BatchReport::default();
    for id in ids {
        let (list, json) =
            match reports.next_report(producer).expect("after a flush, every record has a report") {
                Ok(report) => (&mut all.successes, to_raw_value(&EntryReport { id, report })),
                Err(report) => (&mut all.failures, to_raw_value(&EntryReport { id, report })),
            };
        list.push(json.expect("reports have only text as keys"));
    }
    all
}

fn with_reporter<T>(
    call: &Call,
    caller: &mut Caller<'_>,
    (cluster, topic): (&str, &str),
    records: usize,
    push: impl FnOnce(Reporter<'_>) -> Finish<T>,
) -> Result<Progress<T>, RestError> {
    let id = caller.cached("cluster id", CLUSTER_ID_LIFETIME, |it| Ok(it.client.retry(Client::nodes)?.0))?;
    if !cluster::cluster_id::is_same(&id, cluster) {
        return Err(RestError::new(404, format!("there is no cluster {cluster}; this is {id}")));
    }
    let reports = Reports::new(cluster, records, call.reservation())?;
    with_writer(call, caller, topic, |writer| Ok(push(Reporter::new(writer, reports))))
}
