//! Describes and alters the settings of topics, groups and brokers.

use cluster::controller::operation;
use cluster::metadata::Source;
use protocol::messages::describe_configs_request::DescribeConfigsResource;
use protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

use super::{IfMissing, Target};
use crate::Client;
use crate::error::ClientError;

pub use cluster::metadata::ResourceKind;

#[derive(Clone, Debug)]
pub struct Resource {
    pub kind: ResourceKind,
    /// An empty name means the cluster-wide default for all brokers.
    pub name: String,
}

#[derive(Clone, Debug)]
pub struct Setting {
    pub name: String,
    pub value: Option<String>,
    pub is_sensitive: bool,
    /// The config source code from DescribeConfigs.
    source: i8,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alteration {
    pub name: String,
    pub operation: Operation,
    pub value: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Set,
    Delete,
    Append,
    Subtract,
}

impl Operation {
    fn code(self) -> i8 {
        match self {
            Self::Set => operation::SET,
            Self::Delete => operation::DELETE,
            Self::Append => operation::APPEND,
            Self::Subtract => operation::SUBTRACT,
        }
    }
}

impl Resource {
    /// Returns the broker that the request must go to, if only that broker can describe the resource.
    pub fn node(&self) -> Option<i32> {
        let is_per_broker = matches!(self.kind, ResourceKind::Broker | ResourceKind::BrokerLogger);
        if is_per_broker { self.name.parse().ok() } else { None }
    }

    fn target(&self) -> Target {
        self.node().map_or(Target::Any, Target::Node)
    }

    fn display_name(&self) -> String {
        match (self.kind, self.name.as_str()) {
            (ResourceKind::Topic, name) => format!("topic {name}"),
            (ResourceKind::Group, name) => format!("group {name}"),
            (ResourceKind::ClientMetrics, name) => format!("client metrics {name}"),
            (_, "") => "all brokers".to_owned(),
            (_, name) => format!("broker {name}"),
        }
    }
}

impl Setting {
    fn of(result: DescribeConfigsResourceResult) -> Self {
        Self {
            name: result.name,
            value: result.value,
            is_sensitive: result.is_sensitive,
            source: result.config_source,
        }
    }

    pub fn is_default(&self) -> bool {
        self.source == Source::Default.code()
    }

    /// Returns the value for display.
    pub fn shown_value(&self) -> &str {
        match &self.value {
            Some(value) => value,
            None if self.is_sensitive => "(hidden)",
            None => "(none)",
        }
    }

    /// Returns the name of the value's source.
    pub fn source_name(&self) -> &'static str {
        let sources = [
            (Source::Topic, "topic"),
            (Source::DynamicBroker, "broker, dynamic"),
            (Source::DynamicDefault, "cluster, dynamic"),
            (Source::Static, "broker, static"),
            (Source::Default, "default"),
            (Source::Group, "group"),
            (Source::ClientMetrics, "client metrics"),
            (Source::BrokerLogger, "logger"),
        ];
        sources.iter().find(|(source, _)| source.code() == self.source).map_or("unknown", |(_, name)| name)
    }
}

impl Client {
    /// Returns the named settings, or all settings if `names` is empty.
    pub fn describe_configs(
        &mut self,
        resource: &Resource,
        names: &[String],
    ) -> Result<Vec<Setting>, ClientError> {
        let mut settings: Vec<Setting> =
            self.request_configs(resource, names, false)?.into_iter().map(Setting::of).collect();
        settings.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(settings)
    }

    /// Returns a setting's value in a broker's configuration file, even if a dynamic one overrides it.
    pub fn static_value(&mut self, broker: i32, name: &str) -> Result<Option<String>, ClientError> {
        let resource = Resource { kind: ResourceKind::Broker, name: broker.to_string() };
        let configs = self.request_configs(&resource, &[name.to_owned()], true)?;
        let mut synonyms = configs.into_iter().flat_map(|it| it.synonyms);
        Ok(synonyms.find(|it| it.source == Source::Static.code()).and_then(|it| it.value))
    }

    /// Like [`Self::describe_configs`], with all that the broker reports.
    pub fn request_configs(
        &mut self,
        resource: &Resource,
        names: &[String],
        include_synonyms: bool,
    ) -> Result<Vec<DescribeConfigsResourceResult>, ClientError> {
        self.check_exists(resource)?;
        let requested = DescribeConfigsResource {
            resource_type: resource.kind.code(),
            resource_name: resource.name.clone(),
            configuration_keys: Some(names.to_vec()).filter(|names| !names.is_empty()),
        };
        let request =
            DescribeConfigsRequest { resources: vec![requested], include_synonyms, ..Default::default() };
        let response = self.retry(|client| {
            let response: DescribeConfigsResponse = client.request(resource.target(), &request, i16::MAX)?;
            for result in &response.results {
                let what = || format!("cannot read the settings of {}", resource.display_name());
                ClientError::check(result.error_code, result.error_message.as_deref(), what)?;
            }
            Ok(response)
        })?;
        Ok(response.results.into_iter().flat_map(|result| result.configs).collect())
    }

    pub fn alter_configs(
        &mut self,
        resource: &Resource,
        changes: &[Alteration],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        self.check_exists(resource)?;
        let config = |change: &Alteration| AlterableConfig {
            name: change.name.clone(),
            config_operation: change.operation.code(),
            value: change.value.clone(),
        };
        let requested = AlterConfigsResource {
            resource_type: resource.kind.code(),
            resource_name: resource.name.clone(),
            configs: changes.iter().map(config).collect(),
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![requested], validate_only };
        self.retry(|client| {
            let response: IncrementalAlterConfigsResponse =
                client.request(resource.target(), &request, i16::MAX)?;
            for result in &response.responses {
                let what = || format!("cannot change the settings of {}", resource.display_name());
                ClientError::check(result.error_code, result.error_message.as_deref(), what)?;
            }
            Ok(())
        })
    }

    /// Fails early for an unknown topic, which would otherwise be retried until the timeout.
    fn check_exists(&mut self, resource: &Resource) -> Result<(), ClientError> {
        if resource.kind == ResourceKind::Topic {
            self.topic(&resource.name, IfMissing::Fail)?;
        }
        Ok(())
    }
}
