//! A streams group whose members come and go while its coordinators crash.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use protocol::messages::streams_group_heartbeat_request::{self as request, Subtopology, TaskIds, TopicInfo};
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use reactor::host;
use storage::disk::memory::Random;
use test_support::seeds::seeds;

use super::*;
use crate::client::{CoordinatorType, check_error_code};

const GROUP: &str = "word-count";
const MEMBERS: usize = 3;
/// The tasks of the subtopology that has state.
const STATEFUL_TASKS: usize = 5;

type Task = (String, i32);

/// What the members run. Their sessions outlast the test, so a task moves only when its owner gives it up.
#[derive(Default)]
struct Application {
    active: RefCell<BTreeMap<Task, usize>>,
    standby: RefCell<BTreeSet<(Task, usize)>>,
    is_settling: Cell<bool>,
}

struct Member {
    index: usize,
    brokers: Vec<SocketAddr>,
    random: Random,
    application: Rc<Application>,
    heartbeat: StreamsGroupHeartbeatRequest,
}

impl Member {
    async fn run(mut self) {
        loop {
            let _ = self.run_session().await;
            host().sleep(Duration::from_millis(500)).await;
        }
    }

    async fn run_session(&mut self) -> io::Result<()> {
        let mut client = Client::connect_to_coordinator(&self.brokers, CoordinatorType::Group, GROUP).await?;
        loop {
            let response: StreamsGroupHeartbeatResponse = client.call(1, &self.heartbeat).await?;
            let is_leaving = self.heartbeat.member_epoch < 0;
            match ErrorCode(response.error_code) {
                ErrorCode::NONE | ErrorCode::UNKNOWN_MEMBER_ID if is_leaving => self.rejoin(),
                // After several lost responses in a row.
                ErrorCode::FENCED_MEMBER_EPOCH => self.rejoin(),
                ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::GROUP_ID_NOT_FOUND => panic!("a member was lost"),
                ErrorCode::NONE => self.accept(response),
                error => check_error_code(error.0)?,
            }
            host().sleep(Duration::from_millis(self.random.below(1000))).await;
        }
    }

    fn rejoin(&mut self) {
        self.run_tasks(Vec::new(), Vec::new());
        self.heartbeat = join_request(self.index);
    }

    fn accept(&mut self, response: StreamsGroupHeartbeatResponse) {
        assert!(response.member_epoch >= self.heartbeat.member_epoch, "the member epoch decreased");
        (self.heartbeat.member_epoch, self.heartbeat.topology) = (response.member_epoch, None);
        if !self.application.is_settling.get() && self.random.one_in(12) {
            self.run_tasks(Vec::new(), Vec::new());
            self.heartbeat.member_epoch = -1;
        } else if let (Some(active), Some(standby)) = (response.active_tasks, response.standby_tasks) {
            let [active, standby] = [active, standby].map(|list| {
                let list = list.into_iter();
                list.map(|it| TaskIds { subtopology_id: it.subtopology_id, partitions: it.partitions })
                    .collect()
            });
            self.run_tasks(active, standby);
        }
    }

    fn run_tasks(&mut self, active: Vec<TaskIds>, standby: Vec<TaskIds>) {
        let (mut owners, mut standbys) =
            (self.application.active.borrow_mut(), self.application.standby.borrow_mut());
        owners.retain(|_, owner| *owner != self.index);
        for task in tasks(&active) {
            assert_eq!(owners.insert(task, self.index), None, "a task has two owners");
        }
        standbys.retain(|(_, holder)| *holder != self.index);
        standbys.extend(tasks(&standby).map(|task| (task, self.index)));
        (self.heartbeat.active_tasks, self.heartbeat.standby_tasks) = (Some(active), Some(standby));
    }
}

fn tasks(list: &[TaskIds]) -> impl Iterator<Item = Task> {
    list.iter().flat_map(|it| it.partitions.iter().map(|partition| (it.subtopology_id.clone(), *partition)))
}

fn join_request(index: usize) -> StreamsGroupHeartbeatRequest {
    let topic =
        |name: &str, partitions| TopicInfo { name: name.to_owned(), partitions, ..Default::default() };
    let split = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec![TOPIC.to_owned()],
        repartition_sink_topics: vec!["words".to_owned()],
        ..Default::default()
    };
    let count = Subtopology {
        subtopology_id: "1".to_owned(),
        repartition_source_topics: vec![topic("words", STATEFUL_TASKS as i32)],
        state_changelog_topics: vec![topic("counts", 0)],
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: format!("member-{index}"),
        process_id: Some(format!("process-{index}")),
        rebalance_timeout_ms: 3_600_000,
        topology: Some(request::Topology { epoch: 0, subtopologies: vec![split, count] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

#[test]
fn every_task_has_one_owner_through_coordinator_failovers() {
    let settings = [
        "group.streams.max.session.timeout.ms=3600000",
        "group.streams.session.timeout.ms=3600000",
        "group.streams.num.standby.replicas=1",
    ];
    for seed in seeds(2) {
        let mut run = Run::with_settings(World::new(seed, false), &settings);
        run.start_all();
        run.wait_for_all();
        run.clients.create_topics(CONTROLLER, 3, &[]);
        let application = Rc::new(Application::default());
        for index in 0..MEMBERS {
            let brokers = run.nodes.iter().map(|node| node.address).collect();
            let (random, application) = (Random::new(run.random.any()), application.clone());
            run.clients
                .spawn(Member { index, brokers, random, application, heartbeat: join_request(index) }.run());
        }
        for node in 0..3 {
            run.world.run_for(Duration::from_millis(run.random.below(10_000)));
            run.nodes[node].crash(if run.random.one_in(2) { Crash::Killed } else { Crash::PowerLoss });
            run.world.run_for(Duration::from_secs(run.random.below(15)));
            run.wait_for_all();
            run.wait_for_full_isr();
        }
        application.is_settling.set(true);
        run.world.run_for(Duration::from_secs(30));

        let (active, standby) = (application.active.borrow(), application.standby.borrow());
        assert_eq!(active.len(), run.clients.partitions as usize + STATEFUL_TASKS, "seed {seed}");
        assert_eq!(active.values().collect::<BTreeSet<_>>().len(), MEMBERS, "seed {seed}");
        assert_eq!(standby.len(), STATEFUL_TASKS, "seed {seed}");
        assert!(standby.iter().all(|(task, holder)| active[task] != *holder), "seed {seed}");
    }
}
