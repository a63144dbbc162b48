//! The event loop: advances time, delivers inputs and executes effects.

use std::net::IpAddr;

use tribune_api::http::Response;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::rpc::IncomingId;
use tribune_core::{Answer, Event, Input, PoolKind, Reply, RequestId};
use tribune_shell::{Effect, Shell};

use super::net::Net;
use super::{Host, Sent, World};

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
                let Host { shell: Some(shell), backlog: None, .. } = &self.hosts[&name] else {
                    continue;
                };
                if shell.agent.poll_timeout() <= self.now {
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
        let timeouts = running.filter_map(|it| Some(it.agent()?.poll_timeout()));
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
        let up = self.hosts.iter().filter(|(_, it)| it.shell.is_some() && !it.stopped);
        let mut listeners = up.filter(|(_, it)| it.ip() == ip).map(|(name, _)| name.clone());
        listeners.next()
    }

    pub fn input(&mut self, name: &str, input: Input) {
        self.step(name, |it| it.handle(input));
    }

    /// Handles an agent's timeouts. The disk completes writes at once, which can make another timeout due.
    /// Panics if that does not end.
    fn handle_timeouts(&mut self, name: &str) {
        let now = self.now;
        for _ in 0..3 {
            self.step(name, |_| {});
            if now < self.agent(name).poll_timeout() {
                return;
            }
        }
        panic!("{name} still has a timeout due at {now:?}");
    }

    /// Runs one round of an agent's loop, in which `act` gives it an input. A paused agent does that later.
    pub(super) fn step(&mut self, name: &str, act: impl FnOnce(&mut Shell<RequestId>) + 'static) {
        let (id, connection, now) = (self.id(name), self.connection_of(name), self.now);
        let time = self.time();
        let addresses: Vec<_> = self.callers.iter().map(|it| self.address(&it.0)).collect();
        let host = self.hosts.get_mut(name).unwrap();
        if let Some(backlog) = &mut host.backlog {
            return backlog.push(Box::new(act));
        }
        let mut net = Net {
            losses: &mut self.losses,
            datacenter: host.datacenter,
            messages: &mut self.messages,
            packets: &mut self.packets,
        };
        let from: IpAddr = host.ip().parse().unwrap();
        let shell = host.shell.as_mut().expect("the agent is running");
        shell.wake(time, WallTime(0) + now.since_start() + host.ahead);
        act(shell);
        while let Some(effect) = shell.poll(&mut host.disk) {
            match effect {
                Effect::Logged => {
                    host.disk.begin_flush();
                    shell.handle(Input::Persisted(host.disk.end_flush().unwrap()));
                }
                Effect::Completed(input) => {
                    host.installed += u32::from(matches!(input, Input::SnapshotInstalled { .. }));
                    shell.handle(input);
                }
                Effect::Send { to, message } => net.send(now, id, &to, Sent::Message(message)),
                Effect::Call { to, id: call_id, wait, call } => {
                    let call_id = IncomingId { connection, call: call_id };
                    net.send(now, id, &to, Sent::Call { id: call_id, wait, call });
                }
                Effect::CancelCall { to, id: call } => {
                    net.send(now, id, &to, Sent::Cancel(IncomingId { connection, call }));
                }
                Effect::Respond { to, result } => {
                    let address = &addresses[to.connection as usize];
                    net.send(now, id, address, Sent::Response { id: to, result });
                }
                Effect::Packet { pool, to, bytes } => net.send_packet(now, (pool, from), to, bytes),
                Effect::Finished(request, result) => {
                    if let Ok(Reply::NeedsRejoin(needs_rejoin)) = result {
                        self.needs_rejoin = needs_rejoin;
                    } else if let Ok(Reply::Stats(stats)) = &result {
                        host.stats = Some(stats.clone());
                    }
                    let response = result.map_or_else(Response::from, |it| Answer::from(it).into());
                    host.replies.insert(request, response);
                }
                Effect::Event(Event::Conflict { .. }) => host.conflicts += 1,
                Effect::Event(Event::Tolerated { text, .. }) => self.tolerated.push(text),
                Effect::Stop => host.stopped = true,
                Effect::Event(_) | Effect::Unmodelled(_) => {}
            }
        }
        if self.hosts[name].stopped {
            self.break_calls(|_, it| it == name);
        }
    }
}
