//! Waits until a cluster has formed, and creates the policies, auth methods, queries, keys and services of its scenario.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tokio::time::sleep;
use tribune_base::duration;
use tribune_base::json::items;
use tribune_base::time::Duration;
use tribune_io::net::Net;

use super::token::{ISSUER_KEY, accessor};
use super::{Programs, port, successful, within};
use crate::scenario::Mistake;
use crate::scenario::operation::Folder;
use crate::scenario::workload::{Action, Service};

impl<N: Net> Programs<N> {
    pub(super) async fn set_up(&self) -> Result<(), Mistake> {
        let (topology, workload) = (&self.scenario.topology, &self.scenario.workload);
        for machine in 0..topology.machines.len() {
            let unformed =
                |why| format!("{} does not start to work: {why}", topology.name(machine));
            self.wait_for(machine).await.map_err(|it| Mistake::of_file(unformed(it)))?;
        }
        self.share_folders().await?;
        self.create_tokens_to_revoke().await?;
        self.create_auth_methods().await?;
        for datacenter in 0..topology.datacenters.len() {
            let server = topology.servers(datacenter).next().expect("a datacenter has a server");
            self.create_tokens(server).await?;
            self.create_queries(server).await?;
            for client in &workload.clients {
                if let Action::Read(key) = &client.action
                    && workload.writers(key).next().is_none()
                {
                    self.put(server, &format!("/v1/kv/{key}"), json!(0), client.line).await?;
                }
            }
        }
        for (number, service) in workload.services.iter().enumerate() {
            self.register(number, service).await?;
        }
        Ok(())
    }

    /// Waits until an agent knows all members of its pools, and can read in its datacenter.
    async fn wait_for(&self, machine: usize) -> Result<(), String> {
        let topology = &self.scenario.topology;
        let own = &topology.machines[machine];
        let count = topology.of(own.datacenter).count();
        let alive = |it: &Value| items(it).iter().filter(|it| it["Status"] == 1).count();
        self.until(machine, "/v1/catalog/nodes", None, |it| items(it).len() == count).await?;
        self.until(machine, "/v1/agent/members", None, |it| alive(it) == count).await?;
        if own.is_server && 1 < topology.datacenters.len() {
            let count = topology.machines.iter().filter(|it| it.is_server).count();
            self.until(machine, "/v1/agent/members?wan=1", None, |it| alive(it) == count).await?;
        }
        Ok(())
    }

    async fn create_tokens(&self, server: usize) -> Result<(), Mistake> {
        let config = &self.scenario.settings.configs[server];
        if config.primary_datacenter != config.datacenter || !config.acl.is_on() {
            return Ok(());
        }
        for (number, policy) in self.scenario.workload.policies.iter().enumerate() {
            let body = json!({ "Name": policy.name, "Rules": policy.rules });
            self.put(server, "/v1/acl/policy", body, policy.line).await?;
            let body = json!({ "SecretID": secret(number), "Policies": [{ "Name": policy.name }] });
            self.put(server, "/v1/acl/token", body, policy.line).await?;
        }
        Ok(())
    }

    /// Shares the folders of the actions without a time, and waits until each datacenter has them.
    async fn share_folders(&self) -> Result<(), Mistake> {
        let (topology, configs) = (&self.scenario.topology, &self.scenario.settings.configs);
        for Folder { name, line } in &self.scenario.folders {
            let path = format!("/v1/federation/folder/{name}?dc={}", configs[0].primary_datacenter);
            self.put(0, &path, Value::Null, *line).await?;
            for datacenter in &topology.datacenters {
                let path = format!("/v1/federation/status?dc={datacenter}");
                let covers = |it: &Value| it.as_str().is_some_and(|it| name.starts_with(it));
                let copied =
                    self.until(0, &path, None, |it| items(&it["Folders"]).iter().any(covers));
                copied.await.map_err(|it| {
                    Mistake::at(*line, format!("{datacenter} does not copy this folder: {it}"))
                })?;
            }
        }
        Ok(())
    }

    async fn create_tokens_to_revoke(&self) -> Result<(), Mistake> {
        for (number, client) in self.scenario.workload.clients.iter().enumerate() {
            let Action::Revoke(count) = client.action else { continue };
            for &machine in &client.machines {
                let mut servers =
                    self.scenario.topology.servers(self.datacenter_of(client, machine));
                let server = servers.next().expect("a datacenter has a server");
                for token in 0..count {
                    let body = json!({ "AccessorID": accessor(number, machine, token) });
                    self.put(server, "/v1/acl/token", body, client.line).await?;
                }
            }
        }
        Ok(())
    }

    /// Creates the global auth method of each client that logs in, and waits until the datacenter of that client has it.
    async fn create_auth_methods(&self) -> Result<(), Mistake> {
        let (topology, mut created) = (&self.scenario.topology, BTreeSet::new());
        for client in &self.scenario.workload.clients {
            let Action::Login(name) = &client.action else { continue };
            for &machine in &client.machines {
                let mut servers = topology.servers(self.datacenter_of(client, machine));
                let server = servers.next().expect("a datacenter has a server");
                let primary = &self.scenario.settings.configs[server].primary_datacenter;
                if created.insert((primary, name)) {
                    let config = json!({ "JWTValidationPubKeys": [ISSUER_KEY] });
                    let method =
                        json!({ "Name": name, "Type": "jwt", "Global": true, "Config": config });
                    let rule =
                        json!({ "AuthMethod": name, "BindType": "service", "BindName": "program" });
                    for (path, body) in [
                        ("federation/begin", Value::Null),
                        ("acl/auth-method", method),
                        ("acl/binding-rule", rule),
                    ] {
                        let path = format!("/v1/{path}?dc={primary}");
                        self.put(server, &path, body, client.line).await?;
                    }
                }
                let path = format!("/v1/acl/binding-rules?authmethod={name}");
                let copied = self.until(server, &path, None, |it| !items(it).is_empty()).await;
                copied.map_err(|it| {
                    Mistake::at(client.line, format!("the auth method is not copied: {it}"))
                })?;
            }
        }
        Ok(())
    }

    async fn create_queries(&self, server: usize) -> Result<(), Mistake> {
        let (topology, workload) = (&self.scenario.topology, &self.scenario.workload);
        for query in &workload.queries {
            let others: Vec<_> =
                query.failover.iter().map(|it| &topology.datacenters[*it]).collect();
            let service = &workload.services[query.service].name;
            let service = json!({ "Service": service, "Failover": { "Datacenters": others } });
            let body = json!({ "Name": query.name, "Service": service });
            self.put(server, "/v1/query", body, query.line).await?;
        }
        Ok(())
    }

    async fn register(&self, number: usize, service: &Service) -> Result<(), Mistake> {
        for &machine in &service.machines {
            let (port, endpoint) = (port(number, machine), self.cluster.endpoints[machine]);
            let address = endpoint.check.unwrap_or_else(|| (endpoint.http.ip(), port).into());
            let interval = duration::format(service.check_interval);
            let check = json!({ "TCP": address, "Interval": interval, "Timeout": "1s", "Status": "passing" });
            let body = json!({ "Name": service.name, "Port": port, "Check": check });
            self.put(machine, "/v1/agent/service/register", body, service.line).await?;
            let path = format!("/v1/health/service/{}?passing", service.name);
            let is_listed = |it: &Value| items(it).iter().any(|it| it["Service"]["Port"] == port);
            let listed = self.until(machine, &path, None, is_listed).await;
            listed.map_err(|it| {
                Mistake::at(service.line, format!("the service is not listed: {it}"))
            })?;
        }
        Ok(())
    }

    /// Creates what the block in this line describes.
    async fn put(
        &self,
        machine: usize,
        path: &str,
        body: Value,
        line: usize,
    ) -> Result<(), Mistake> {
        let done = self.until(machine, path, Some(body.to_string()), |_| true).await;
        done.map_err(|it| Mistake::at(line, format!("the agent refuses this: {it}")))
    }

    /// Repeats a request until its answer is as wanted. Returns the last error if that takes too long.
    async fn until(
        &self,
        machine: usize,
        path: &str,
        body: Option<String>,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Result<(), String> {
        let deadline = self.now() + WAIT_MAX;
        loop {
            let request = self.call(machine, &self.cluster.token, path, body.clone());
            let error = match within(WAIT_MAX, request).await.and_then(successful) {
                Ok((answer, _)) => {
                    if is_wanted(&serde_json::from_slice(&answer.body).unwrap_or_default()) {
                        return Ok(());
                    }
                    format!("{path} stays incomplete")
                }
                Err(error) => error,
            };
            if deadline <= self.now() {
                return Err(error);
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Returns the secret of the token with this policy.
pub(super) fn secret(policy: usize) -> String {
    format!("11111111-1111-4111-8111-{policy:012}")
}

const WAIT_MAX: Duration = Duration::from_secs(60);
