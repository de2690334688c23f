//! Combines the flags of `millstream format` with the node's configuration.

use std::path::PathBuf;

use cli::failure::Failure;
use cluster::cluster_id;
use config::roles::OtherControllers;
use config::{CommandLine, Config};
use protocol::ids::Uuid;
use server::startup::initial_quorum::InitialQuorum;

use super::Arguments;
use crate::process::command::load_config;
use crate::process::data_dirs::all_dirs;
use crate::process::founding;

/// What to format.
pub(super) struct Plan {
    /// The first one holds the metadata log.
    pub(super) dirs: Vec<PathBuf>,
    pub(super) node_id: i32,
    /// `None` for a new cluster with a random ID.
    pub(super) cluster_id: Option<String>,
    /// `None` if the node needs no bootstrap snapshot.
    pub(super) quorum: Option<InitialQuorum>,
}

impl Plan {
    /// `fresh_id` becomes the directory ID of a standalone voter.
    pub(super) fn of(arguments: &Arguments, fresh_id: Uuid) -> Result<Self, Failure> {
        let Arguments { dirs, node_id, standalone, initial_controllers, no_initial_controllers, .. } =
            arguments;
        let cluster_id = arguments.cluster_id.clone();
        let has_quorum_flag = *standalone || initial_controllers.is_some() || *no_initial_controllers;
        if arguments.config.is_none() && !has_quorum_flag {
            return Ok(Self { dirs: dirs.clone(), node_id: node_id.unwrap_or(1), cluster_id, quorum: None });
        }
        let settings = node_id.iter().map(|id| format!("node.id={id}")).collect();
        let command_line = CommandLine { settings, ..CommandLine::default() };
        let config = load_config(arguments.config.as_deref(), &command_line).map_err(Failure::usage)?;
        if let Some((flag, setting)) =
            cluster_id.as_ref().zip(config.cluster_id.as_ref()).filter(|(a, b)| !cluster_id::is_same(a, b))
        {
            return Err(Failure::usage(format!("--cluster-id is {flag}, but `cluster_id` is {setting}")));
        }
        if dirs.is_empty() {
            founding::check_configured(&config).map_err(Failure::usage)?;
        }
        let plan = Self {
            dirs: all_dirs(if dirs.is_empty() { &config.log_dirs } else { dirs }, &config),
            node_id: config.node_id,
            cluster_id: cluster_id.or_else(|| config.cluster_id.clone()),
            quorum: initial_quorum(arguments, &config, fresh_id)?,
        };
        let is_alone = match &plan.quorum {
            Some(InitialQuorum::Voters(voters)) => voters.iter().all(|voter| voter.id == plan.node_id),
            Some(InitialQuorum::Existing) => false,
            Some(InitialQuorum::Static) | None => config.other_controllers == OtherControllers::None,
        };
        if plan.cluster_id.is_none() && !is_alone {
            let failure = Failure::usage("all nodes of a cluster need the same --cluster-id");
            return Err(failure.hint("for a new cluster, generate one with: millstream format --random-id"));
        }
        Ok(plan)
    }
}

fn initial_quorum(
    arguments: &Arguments,
    config: &Config,
    fresh_id: Uuid,
) -> Result<Option<InitialQuorum>, Failure> {
    let is_static = !config.quorum.static_voters.is_empty();
    let names_voters = arguments.standalone || arguments.initial_controllers.is_some();
    if !config.has_controller_role() {
        let failure = Failure::usage("a broker-only node cannot be formatted with the first voters");
        return if names_voters { Err(failure.hint("leave the flag out")) } else { Ok(None) };
    }
    if is_static && names_voters {
        let failure =
            Failure::usage("`controller.quorum.voters` defines a static quorum, which needs no flag");
        return Err(failure.hint("for a dynamic quorum, set `controller.quorum.bootstrap.servers` instead"));
    }
    if let Some(list) = &arguments.initial_controllers {
        let parsed = InitialQuorum::parse(list, config);
        return parsed.map(Some).map_err(|why| Failure::usage(format!("--initial-controllers: {why}")));
    }
    match config.other_controllers {
        _ if is_static => Ok(Some(InitialQuorum::Static)),
        _ if arguments.standalone => Ok(Some(InitialQuorum::standalone(config, fresh_id))),
        _ if arguments.no_initial_controllers => Ok(Some(InitialQuorum::Existing)),
        OtherControllers::None => Ok(None),
        _ => Err(Failure::usage("it is not known whether this controller starts a quorum or joins one")
            .hint("add --standalone, --initial-controllers or --no-initial-controllers")),
    }
}
