//! Reads the settings of one running broker with all their synonyms, for `millstream config explain`. That
//! command is in the `broker` crate, which has the tables of settings.

use client::Client;
use client::admin::{IfMissing, Resource, ResourceKind, Target};
use client::error::ClientError;
use cluster::metadata::configs::DescribedSynonym;
use cluster::metadata::{DescribedConfig, Source};
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use protocol::messages::{
    DescribeActivityRequest, DescribeActivityResponse, DescribeConfigsRequest, DescribeConfigsResponse,
};

use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::selection::{node_of_broker, running_brokers};

/// The flags that select the broker.
#[derive(clap::Args)]
pub struct BrokerSelector {
    /// The broker to query; defaults to the one that the command connects to
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    #[command(flatten)]
    brokers: Brokers,
}

/// A connection to the selected broker.
pub struct RunningBroker {
    pub id: i32,
    client: Client,
    target: Target,
}

impl BrokerSelector {
    pub fn connect(&self) -> Result<RunningBroker, Failure> {
        let mut client = self.brokers.connect()?;
        if let Some(id) = self.broker {
            let target = Target::Node(node_of_broker(&mut client, id)?);
            return Ok(RunningBroker { id, client, target });
        }
        // Only this response names the broker that sent it. Apache Kafka lacks it, so any broker is used.
        let request = DescribeActivityRequest {
            topics: Some(Vec::new()),
            partition_topics: Some(Vec::new()),
            ..DescribeActivityRequest::default()
        };
        match client.request::<_, DescribeActivityResponse>(Target::Any, &request, i16::MAX) {
            Ok(it) if it.error_code == 0 => {
                return Ok(RunningBroker { id: it.node_id, client, target: Target::Any });
            }
            Ok(_) | Err(ClientError::Unsupported { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let first = running_brokers(&mut client, None)?.first().copied();
        let id = first.ok_or_else(|| Failure::failed("the cluster has no running broker"))?;
        Ok(RunningBroker { id, client, target: Target::Node(id) })
    }
}

impl RunningBroker {
    /// Returns the named settings of the broker, or all of them if `keys` is empty.
    pub fn own_settings(&mut self, keys: Vec<String>) -> Result<Vec<DescribedConfig>, ClientError> {
        self.settings(&Resource { kind: ResourceKind::Broker, name: self.id.to_string() }, keys)
    }

    /// Returns the named settings of a resource as this broker sees them, or all if `keys` is empty.
    pub fn settings(
        &mut self,
        resource: &Resource,
        keys: Vec<String>,
    ) -> Result<Vec<DescribedConfig>, ClientError> {
        if resource.kind == ResourceKind::Topic {
            self.client.topic(&resource.name, IfMissing::Fail)?;
        }
        let resources = vec![DescribeConfigsResource {
            resource_type: resource.kind.code(),
            resource_name: resource.name.clone(),
            configuration_keys: Some(keys).filter(|keys| !keys.is_empty()),
        }];
        let request = DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
        let response: DescribeConfigsResponse = self.client.request(self.target, &request, i16::MAX)?;
        for result in &response.results {
            let what = || format!("cannot read the settings from broker {}", self.id);
            ClientError::check(result.error_code, result.error_message.as_deref(), what)?;
        }
        Ok(response.results.into_iter().flat_map(|result| result.configs).map(described).collect())
    }
}

fn described(result: DescribeConfigsResourceResult) -> DescribedConfig {
    let synonyms = result.synonyms.into_iter();
    DescribedConfig {
        name: result.name,
        value: result.value,
        source: source(result.config_source),
        kind: None,
        is_sensitive: result.is_sensitive,
        is_read_only: result.read_only,
        synonyms: synonyms
            .map(|it| DescribedSynonym { name: it.name, value: it.value, source: source(it.source) })
            .collect(),
        doc: "",
    }
}

fn source(code: i8) -> Source {
    [Source::Topic, Source::Group, Source::DynamicBroker, Source::DynamicDefault, Source::Static]
        .into_iter()
        .find(|source| source.code() == code)
        .unwrap_or(Source::Default)
}
