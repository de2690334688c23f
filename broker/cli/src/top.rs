//! `millstream top`: a live view of the cores, topics, groups, slow requests and events of a cluster.

use std::io::{self, IsTerminal};
use std::time::Duration;

use client::admin::slow_requests::parse_api;
use protocol::messages::DescribeSlowRequestsRequest;

use crate::brokers::Brokers;
use crate::failure::{Failure, check_complete};
use crate::group::lag_figures::remark_unless_outage;
use crate::output::Output;
use crate::time::{duration_within, now_ms, parse_time};

mod groups;
mod sampler;
mod screen;
mod sections;
mod snapshot;
mod terminal;

use sampler::{SLOW_REQUESTS, Sampler};
use snapshot::{Rows, View};

#[derive(clap::Args)]
#[command(after_help = "\
Keys: c, t, g, s and e or Tab select a view, the arrow keys scroll, and q quits. LOAD is a share of one core. \
If standard output is not a terminal, the view is printed once.

Examples:
  millstream top
  millstream top topics --interval 5s
  millstream top slow --api Produce --since now-1m --once
  millstream top --json | jq '.partitions[0], .clients[0]'")]
pub struct Arguments {
    /// What to show
    #[arg(value_enum, default_value = "cores")]
    view: View,
    /// The time between updates, such as 500ms or 5s
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration_within("100 ms", "1 hour"))]
    interval: Duration,
    /// Print the view once and exit
    #[arg(long)]
    once: bool,
    /// Print the view once, as JSON
    #[arg(long)]
    json: bool,
    /// In the view `slow`, show only this API, such as Produce
    #[arg(long, value_name = "NAME", value_parser = parse_api)]
    api: Option<i16>,
    /// In the views `slow` and `events`, show only what happened since this time, such as now-1m
    #[arg(long, value_name = "TIME", value_parser = |text: &str| parse_time(text, now_ms()))]
    since: Option<i64>,
    #[command(flatten)]
    brokers: Brokers,
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let slow_query = DescribeSlowRequestsRequest {
        max_requests: SLOW_REQUESTS.into(),
        since_ms: arguments.since.unwrap_or(-1),
        api_key: arguments.api.unwrap_or(-1),
        core: -1,
    };
    let mut sampler = Sampler::new(arguments.brokers.connect()?, slow_query);
    let is_interactive = io::stdout().is_terminal() && io::stdin().is_terminal();
    if is_interactive && !arguments.once && !arguments.json {
        return terminal::run(sampler, arguments.view, arguments.interval);
    }
    let snapshot = sampler.sample(arguments.view)?;
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&snapshot)?;
    } else {
        for (position, section) in sections::of(&snapshot, output.is_terminal()).iter().enumerate() {
            if position > 0 {
                output.line("")?;
            }
            output.table(&section.table())?;
        }
    }
    output.flush()?;
    let Rows::Groups { groups } = &snapshot.rows else { return check_complete(&snapshot.omissions) };
    if !arguments.json && !output.is_terminal() {
        groups.iter().for_each(|group| group.lag.remark_deleted(&group.name));
    }
    check_complete(&remark_unless_outage(&snapshot.omissions))
}
