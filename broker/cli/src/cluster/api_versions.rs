//! `millstream cluster api-versions`.

use client::admin::Target;
use protocol::api_key::ApiKey;
use protocol::messages::api_versions_response::ApiVersion;
use serde::Serialize;

use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::selection::running_brokers;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream cluster api-versions
  millstream cluster api-versions --broker 1 --json")]
pub(crate) struct Arguments {
    /// Query only this broker; defaults to all brokers
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    brokers: Vec<Broker>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

#[derive(Serialize)]
struct Broker {
    id: i32,
    apis: Vec<Api>,
}

#[derive(Serialize)]
struct Api {
    key: i16,
    name: &'static str,
    min: i16,
    max: i16,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let (mut brokers, mut completeness) = (Vec::new(), Completeness::default());
    if arguments.broker.is_none() {
        completeness.add_brokers_down(&mut client, &[])?;
    }
    for id in running_brokers(&mut client, arguments.broker)? {
        match client.api_versions(Target::Node(id)) {
            Ok(response) => {
                let is_private =
                    |it: &&ApiVersion| ApiKey::from_i16(it.api_key).is_some_and(ApiKey::is_private);
                let apis = response.api_keys.iter().filter(|it| !is_private(it)).map(api).collect();
                brokers.push(Broker { id, apis });
            }
            Err(error) => completeness.report(error),
        }
    }
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, brokers, completeness: &completeness })?;
    } else {
        let mut table = Table::new(&["BROKER", "API", "KEY", "VERSIONS"]);
        for broker in &brokers {
            for it in &broker.apis {
                let versions = format!("{}-{}", it.min, it.max);
                table.row(vec![broker.id.to_string(), it.name.to_owned(), it.key.to_string(), versions]);
            }
        }
        output.table(&table)?;
    }
    output.flush()?;
    completeness.check()
}

fn api(version: &ApiVersion) -> Api {
    let name = ApiKey::from_i16(version.api_key).map_or("unknown", ApiKey::name);
    Api { key: version.api_key, name, min: version.min_version, max: version.max_version }
}
