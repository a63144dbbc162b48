//! The event loop: advances time, delivers inputs and executes outputs.

use std::net::IpAddr;

use tribune_api::http::Response;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};
use tribune_core::rpc::IncomingId;
use tribune_core::{Event, Input, Output, PoolKind, Rendered, Reply, Uncached};

use super::net::Net;
use super::{Arrival, Host, Sent, World};

impl World {
    /// Advances time in steps of one millisecond, and skips those in which nothing is due.
    pub fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            if self.now.since_start().subsec_millis() == 0 {
                self.retry_joins();
            }
            let idle = self.next_event().min(end).since(self.now).as_nanos().div_ceil(1_000_000);
            self.now = self.now + Duration::from_millis(idle.max(1) as u64);
            for name in self.names() {
                let Host { agent: Some(agent), backlog: None, .. } = &self.hosts[&name] else {
                    continue;
                };
                if agent.poll_timeout() <= self.now {
                    self.handle_timeouts(&name);
                }
            }
            while self.messages.front().is_some_and(|it| it.0 <= self.now) {
                let (_, to, from, message) = self.messages.pop_front().unwrap();
                if !self.is_cut_off(&to, |it| ServerId::from(it.node_id()) == from) {
                    self.deliver(&to, from, message);
                }
            }
            while self.packets.front().is_some_and(|it| it.0 <= self.now) {
                let (_, to, from, packet) = self.packets.pop_front().unwrap();
                if let Some(name) = self.listener(&to.to_string())
                    && !self.is_cut_off(&to.to_string(), |it| it.ip() == from.ip().to_string())
                {
                    let pool = if to.port() == 8_302 { PoolKind::Wan } else { PoolKind::Lan };
                    if self.misrouting && pool == PoolKind::Lan {
                        let packet = packet.clone();
                        self.input(&name, Input::Packet { pool: PoolKind::Wan, from, packet });
                    }
                    self.input(&name, Input::Packet { pool, from, packet });
                }
            }
        }
    }

    /// The time of the next timeout, delivery or round of joins.
    fn next_event(&self) -> Instant {
        let running = self.hosts.values().filter(|it| it.backlog.is_none());
        let timeouts = running.filter_map(|it| Some(it.agent.as_ref()?.poll_timeout()));
        let deliveries =
            [self.messages.front().map(|it| it.0), self.packets.front().map(|it| it.0)];
        let second = Instant::from_start(Duration::from_secs(self.now.since_start().as_secs() + 1));
        timeouts.chain(deliveries.into_iter().flatten()).fold(second, Instant::min)
    }

    /// Whether the host at `address` or the sender is cut off.
    fn is_cut_off(&self, address: &str, is_sender: impl Fn(&Host) -> bool) -> bool {
        let (ip, _) = address.rsplit_once(':').unwrap();
        self.hosts.values().any(|it| it.is_cut_off && (it.ip() == ip || is_sender(it)))
    }

    /// The running agent that listens at `address`.
    pub(super) fn listener(&self, address: &str) -> Option<String> {
        let (ip, _) = address.rsplit_once(':').unwrap();
        let up = self.hosts.iter().filter(|(_, it)| it.agent.is_some() && !it.stopped);
        let mut listeners = up.filter(|(_, it)| it.ip() == ip).map(|(name, _)| name.clone());
        listeners.next()
    }

    pub fn input(&mut self, name: &str, input: Input) {
        let now = self.now;
        let host = self.hosts.get_mut(name).unwrap();
        if let Some(backlog) = &mut host.backlog {
            return backlog.push(Arrival::Input(input));
        }
        host.agent.as_mut().expect("the agent is running").handle(now, input);
        self.drain(name);
    }

    /// Handles an agent's timeouts. The disk completes writes at once, which can make another timeout due.
    /// Panics if that does not end.
    fn handle_timeouts(&mut self, name: &str) {
        let now = self.now;
        for _ in 0..3 {
            let agent = self.hosts.get_mut(name).unwrap().agent.as_mut().unwrap();
            agent.handle_timeout(now);
            self.drain(name);
            let next = self.hosts[name].agent.as_ref().unwrap().poll_timeout();
            if now < next {
                return;
            }
        }
        panic!("{name} still has a timeout due at {now:?}");
    }

    /// Executes all outputs of an agent.
    pub(super) fn drain(&mut self, name: &str) {
        let (id, connection, now) = (self.id(name), self.connection_of(name), self.now);
        let addresses: Vec<_> = self.callers.iter().map(|it| self.address(&it.0)).collect();
        let host = self.hosts.get_mut(name).unwrap();
        let mut net = Net {
            losses: &mut self.losses,
            datacenter: host.datacenter,
            messages: &mut self.messages,
            packets: &mut self.packets,
        };
        let from: IpAddr = host.ip().parse().unwrap();
        let Some(agent) = &mut host.agent else { return };
        let mut finished = Vec::new();
        while let Some(output) = agent.poll_output() {
            match output {
                Output::Persist(batch) => {
                    host.disk.persist(&batch);
                    agent.handle(now, Input::Persisted(batch.seq));
                }
                Output::Send { to, message } => net.send(now, id, &to, Sent::Message(message)),
                Output::Call { to, id: call_id, wait, call } => {
                    let call_id = IncomingId { connection, call: call_id };
                    net.send(now, id, &to, Sent::Call { id: call_id, wait, call });
                }
                Output::CancelCall { to, id: call, .. } => {
                    net.send(now, id, &to, Sent::Cancel(IncomingId { connection, call }));
                }
                Output::Respond { to, result } => {
                    let address = &addresses[to.connection as usize];
                    net.send(now, id, address, Sent::Response { id: to, result });
                }
                Output::Packet { pool, to, bytes } => net.send_packet(now, (pool, from), to, bytes),
                Output::Keyring { .. } | Output::Probe { .. } => {} // Both are turned off here.
                Output::Reply { id, result } => {
                    if let Ok(Reply::NeedsRejoin(needs_rejoin)) = result {
                        self.needs_rejoin = needs_rejoin;
                    }
                    finished.push((id, result));
                }
                Output::Render(job) => match job.run(&agent.view(), now, &Uncached) {
                    Rendered::Answer(answer) => {
                        let response = Response::from(answer);
                        finished
                            .extend(job.ids.iter().map(|id| (*id, Ok(response.clone().into()))));
                        agent.handle(now, Input::Rendered(job.ids));
                    }
                    Rendered::Unchanged(index) => {
                        agent.handle(now, Input::Unchanged { ids: job.ids, index });
                    }
                },
                output @ (Output::SaveSnapshot { .. }
                | Output::ReadSnapshot { .. }
                | Output::WriteSnapshot { .. }
                | Output::InstallSnapshot(_)) => agent.handle(now, host.disk.snapshot(output)),
                Output::ForgetLog { through } => host.disk.forget(through),
                Output::Save { seq, writes } => agent.handle(now, host.disk.save(seq, writes)),
                Output::Event(Event::Conflict { .. }) => host.conflicts += 1,
                Output::Event(Event::Tolerated { text, .. }) => self.tolerated.push(text),
                Output::Stop => host.stopped = true,
                Output::Recovered => host.recover = None,
                Output::RunCheck { .. } | Output::StopCheck { .. } | Output::Event(_) => {}
                Output::Engine(_) => {}
            }
        }
        for (id, result) in finished {
            self.finish(name, id, result);
        }
        if self.hosts[name].stopped {
            self.break_calls(|_, it| it == name);
        }
    }
}
