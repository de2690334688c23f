//! The routes under /v1. Each module has the handlers of one kind of resource.

use crate::route::Route;

mod acls;
mod activity;
mod cluster;
pub(crate) mod groups;
mod memory;
mod messages;
mod quotas;
mod schemas;
mod slow_requests;
mod topics;
mod transactions;
mod users;

pub(crate) fn all() -> Vec<Route> {
    let mut routes = cluster::routes();
    routes.extend(activity::routes());
    routes.extend(memory::routes());
    routes.extend(slow_requests::routes());
    routes.extend(topics::routes());
    routes.extend(messages::routes());
    routes.extend(groups::routes());
    routes.extend(schemas::routes());
    routes.extend(transactions::routes());
    routes.extend(users::routes());
    routes.extend(acls::routes());
    routes.extend(quotas::routes());
    routes
}
