//! Subscriptions to the metrics of clients (KIP-714).

use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, GetTelemetrySubscriptionsRequest,
    GetTelemetrySubscriptionsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    PushTelemetryRequest, PushTelemetryResponse,
};
use test_broker::server::Server;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

const TWO_CORES: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\ncores = 2\n";
const WITHOUT_PAGE: &str = "listeners = 'PLAINTEXT://127.0.0.1:0'\n";
const CLIENT_METRICS: i8 = 16;

/// Sets the client metrics subscription.
fn subscribe(wire: &mut Wire, settings: &[(&str, &str)]) {
    let set = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: 0,
        value: Some((*value).to_owned()),
    };
    let resource = AlterConfigsResource {
        resource_type: CLIENT_METRICS,
        resource_name: "s".to_owned(),
        configs: settings.iter().map(set).collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response: IncrementalAlterConfigsResponse = wire.call(1, &request);
    assert_eq!(response.responses[0].error_code, 0, "{:?}", response.responses[0].error_message);
}

#[test]
fn client_instances_are_shared_between_cores() {
    let directory = TestDir::new("telemetry-cores");
    let broker = Server::with_config(&directory, TWO_CORES);
    let mut wires = [(); 4].map(|()| {
        let mut wire = Wire::connect(broker.address());
        let _: ApiVersionsResponse = wire.call(0, &ApiVersionsRequest::default());
        wire
    });
    assert_eq!(broker.connections(), [2, 2]);
    subscribe(&mut wires[0], &[("metrics", "a."), ("interval.ms", "3600000")]);
    let new: GetTelemetrySubscriptionsResponse =
        wires[0].call(0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!((new.error_code, new.requested_metrics.join(" ").as_str()), (0, "a."));
    let again = GetTelemetrySubscriptionsRequest { client_instance_id: new.client_instance_id };
    for wire in &mut wires {
        let response: GetTelemetrySubscriptionsResponse = wire.call(0, &again);
        assert_eq!(ErrorCode(response.error_code), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    }
    let push = PushTelemetryRequest {
        client_instance_id: new.client_instance_id,
        subscription_id: new.subscription_id,
        metrics: b"these are no metrics".to_vec().into(),
        ..Default::default()
    };
    let mut pushed = |at: usize| ErrorCode(wires[at].call::<_, PushTelemetryResponse>(0, &push).error_code);
    assert_eq!(pushed(1), ErrorCode::INVALID_RECORD);
    assert_eq!(pushed(2), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    // A changed subscription takes effect on every core.
    subscribe(&mut wires[3], &[("metrics", "b.")]);
    for at in 0..4 {
        let response: PushTelemetryResponse = wires[at].call(0, &push);
        assert_eq!(ErrorCode(response.error_code), ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
        let response: GetTelemetrySubscriptionsResponse = wires[3 - at].call(0, &again);
        assert_eq!((response.error_code, response.requested_metrics.join(" ").as_str()), (0, "b."));
    }
}

#[test]
fn telemetry_is_advertised_only_with_a_metrics_page() {
    let directory = TestDir::new("telemetry-page");
    for (settings, is_advertised) in [(TWO_CORES, true), (WITHOUT_PAGE, false)] {
        let broker = Server::with_config(&directory, settings);
        let response: ApiVersionsResponse =
            Wire::connect(broker.address()).call(0, &ApiVersionsRequest::default());
        for key in [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry] {
            let is_there = response.api_keys.iter().any(|api| api.api_key == key as i16);
            assert_eq!(is_there, is_advertised, "{key:?}");
        }
        broker.shut_down();
    }
}
