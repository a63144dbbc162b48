//! The load on ZooKeeper. Each connection is a session, and each key is a node.

use std::time::Duration;

use zookeeper_client::{Acls, CreateMode, CreateOptions, EventType, OneshotWatcher};

use crate::Result;
use crate::job::{Job, Workload};
use crate::measure::{Client, Watcher};

const NODE: CreateOptions = CreateMode::Persistent.with_acls(Acls::anyone_all());
const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

pub struct ZooKeeper {
    session: zookeeper_client::Client,
    watch: Option<OneshotWatcher>,
}

impl Client for ZooKeeper {
    async fn connect(address: &str) -> Result<Self> {
        let connector = zookeeper_client::Client::connector().with_session_timeout(SESSION_TIMEOUT);
        Ok(Self { session: connector.connect(address).await?, watch: None })
    }

    async fn request(&mut self, job: &Job, number: u64) -> Result<()> {
        let node = format!("/config-{:08}", job.key(number));
        match job.workload {
            Workload::Create => {
                self.session.create(&node, job.value(number).as_bytes(), &NODE).await?;
            }
            Workload::Write => {
                self.session.set_data(&node, job.value(number).as_bytes(), None).await?;
            }
            Workload::Read | Workload::StaleRead => {
                self.session.get_data(&node).await?;
            }
            Workload::Wake => {
                self.session.set_data("/", number.to_string().as_bytes(), None).await?;
            }
            other => return Err(format!("ZooKeeper has no workload {other:?}").into()),
        }
        Ok(())
    }
}

impl Watcher for ZooKeeper {
    async fn watch(&mut self) -> Result<()> {
        self.watch = Some(self.session.get_and_watch_data("/").await?.2);
        Ok(())
    }

    async fn changed(&mut self) -> Result<()> {
        match self.watch.take().ok_or("no watch is set")?.changed().await.event_type {
            EventType::NodeDataChanged => Ok(()),
            other => Err(format!("a watcher got the event {other:?}").into()),
        }
    }
}
