//! The load on etcd, over gRPC.

use crate::Result;
use crate::job::{Job, Workload};
use crate::measure::Client;

pub struct Etcd(etcd_client::Client);

impl Client for Etcd {
    async fn connect(address: &str) -> Result<Self> {
        let mut client = etcd_client::Client::connect([address], None).await?;
        // Only the first request opens the connection.
        client.status().await?;
        Ok(Self(client))
    }

    async fn request(&mut self, job: &Job, number: u64) -> Result<()> {
        let key = format!("config/{:08}", job.key(number));
        match job.workload {
            Workload::Create | Workload::Write => {
                self.0.put(key, job.value(number), None).await?;
            }
            Workload::Read => {
                self.0.get(key, None).await?.kvs().first().ok_or("a key is missing")?;
            }
            other => return Err(format!("etcd has no workload {other:?}").into()),
        }
        Ok(())
    }
}
