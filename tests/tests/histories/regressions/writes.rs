//! Clients of each patience write each kind of object during a fault. Some write it again, and some never do.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use tribune_tests::agent::{Agent, Caller, eventually};
use tribune_tests::client::Client;

use super::trial::{Trial, insist, read};
use super::{Workload, in_parallel, seconds};
use crate::nemesis::{Fault, Target, end_faults, inject, leader};
use crate::setup::{SERVERS, Setup};

pub(super) fn workloads() -> Vec<Workload> {
    let faults = [
        ("leader killed", Fault::Kill, Target::Leader),
        ("leader frozen", Fault::Pause, Target::Leader),
        ("servers killed", Fault::Kill, Target::Servers),
        ("servers frozen", Fault::Pause, Target::Servers),
        ("client agent cut off", Fault::Isolate, Target::Clients),
    ];
    let workload = |(name, fault, target)| {
        Workload::new(format!("writes/{name}"), move |it| run(it, (fault, target)))
    };
    faults.map(workload).into()
}

/// What a client does after it has sent its request.
#[derive(Clone, Copy, Debug)]
enum Patience {
    Waits(Duration),
    HalfCloses,
    Closes,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Object {
    Key,
    /// A key that a transaction writes.
    Transaction,
    Service,
    Check,
    Deregistration,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Story {
    /// The client writes once.
    Once,
    /// It then writes another value, until that is acknowledged.
    Again,
    /// It does that through a server.
    AgainElsewhere,
    /// It writes once, with a token that has been deleted.
    DeletedToken,
}

/// A client with an object of its own.
#[derive(Debug)]
struct Writer {
    name: String,
    patience: Patience,
    object: Object,
    story: Story,
    /// The pauses before its first and its second write.
    pauses: [Duration; 2],
}

fn run(trial: &Trial, fault: (Fault, Target)) {
    let mut all = trial.start(1);
    let deleted = all.client().caller().with_token(&deleted_token(&all));
    let mut rng = trial.rng("faults");
    let rounds = Vec::from_iter((0..ROUNDS).map(|it| writers(trial, it)));
    for writers in &rounds {
        in_parallel(writers, |it| it.prepare(all.client()));
        thread::sleep(seconds(1) + rng.up_to(seconds(1)));
        let own = all.client().caller();
        let other = all.agent((leader(&all.datacenter) + 1) % SERVERS).caller();
        inject(&mut all, &[fault]);
        thread::scope(|scope| {
            scope.spawn(|| in_parallel(writers, |it| it.write(&own, &other, &deleted)));
            thread::sleep(seconds(3) + rng.up_to(seconds(1)));
            end_faults(&mut all);
        });
        all.wait_until_ready();
    }
    count_locked_out_clients(trial, &mut all, fault);
    // No write is in progress after this time.
    thread::sleep(seconds(8));
    let values = stored_values(all.client());
    for writer in rounds.iter().flatten() {
        writer.judge(trial, values.get(&writer.name).map(String::as_str));
    }
}

fn writers(trial: &Trial, round: usize) -> Vec<Writer> {
    let (mut rng, mut all) = (trial.rng(&format!("writers {round}")), Vec::new());
    for patience in PATIENCES {
        for (object, stories) in STORIES {
            for story in stories {
                let name = format!("w{round}-{}", all.len());
                let pauses = [Duration::ZERO, PAUSE_MIN].map(|it| it + rng.up_to(PAUSE_MAX));
                all.push(Writer { name, patience, object, story: *story, pauses });
            }
        }
    }
    all
}

/// Returns the secret of a token that the client agent has accepted before its deletion.
fn deleted_token(all: &Setup) -> String {
    let row = json!({ "Policies": [{ "Name": "global-management" }] });
    let token = insist(all.client(), "PUT /v1/acl/token", &row);
    let [secret, id] = ["SecretID", "AccessorID"].map(|it| token[it].as_str().unwrap());
    let caller = all.client().caller().with_token(secret);
    eventually("the token works", || {
        let registered = caller.call("PUT", "/v1/agent/service/register", br#"{"Name":"known"}"#);
        registered.is_ok_and(|it| it.status == 200)
    });
    insist(all.agent(0), &format!("DELETE /v1/acl/token/{id}"), &Value::Null);
    thread::sleep(seconds(2));
    secret.to_owned()
}

/// More clients give up than may be connected at once. Others then want an answer that needs no server.
fn count_locked_out_clients(trial: &Trial, all: &mut Setup, fault: (Fault, Target)) {
    let caller = all.client().caller();
    inject(all, &[fault]);
    for n in 0..250 {
        _ = Client::of(&caller, seconds(1)).send("PUT", &format!("/v1/kv/burst/{n}"), b"");
        thread::sleep(Duration::from_millis(2));
    }
    thread::sleep(seconds(1));
    for _ in 0..10 {
        let answer = Client::of(&caller, seconds(2)).call("GET", "/", b"");
        let is_refused = !answer.is_ok_and(|it| it.status != 429);
        trial.count("connections that are refused after many clients have gone", is_refused);
    }
    end_faults(all);
    all.wait_until_ready();
}

/// The value of each object by its name. That of a service which is to be deregistered is empty.
fn stored_values(agent: &Agent) -> BTreeMap<String, String> {
    let text = |it: &Value| it.as_str().unwrap_or_default().to_owned();
    let mut values = BTreeMap::new();
    for row in read(agent, "/v1/kv/?recurse&consistent").as_array().unwrap() {
        let value = BASE64_STANDARD.decode(text(&row["Value"])).unwrap();
        values.insert(text(&row["Key"]), String::from_utf8(value).unwrap());
    }
    for (id, row) in read(agent, "/v1/agent/services").as_object().unwrap() {
        values.insert(id.clone(), text(&row["Tags"][0]));
    }
    for (id, row) in read(agent, "/v1/agent/checks").as_object().unwrap() {
        values.insert(id.clone(), text(&row["Output"]));
    }
    values
}

impl Writer {
    fn prepare(&self, agent: &Agent) {
        let row = json!({ "Name": self.name });
        match self.object {
            Object::Key | Object::Transaction | Object::Service => {}
            Object::Check => {
                let check = json!({ "Name": self.name, "TTL": "1h" });
                insist(agent, "PUT /v1/agent/check/register", &check);
            }
            Object::Deregistration => _ = insist(agent, "PUT /v1/agent/service/register", &row),
        }
    }

    fn write(&self, own: &Caller, other: &Caller, deleted: &Caller) {
        thread::sleep(self.pauses[0]);
        let timeout = if let Patience::Waits(it) = self.patience { it } else { TIMEOUT };
        let caller = if self.story == Story::DeletedToken { deleted } else { own };
        let (mut client, (path, body)) = (Client::of(caller, timeout), self.request(FIRST));
        // An agent that takes no request has lost the write too.
        _ = client.send("PUT", &path, body.as_bytes());
        match self.patience {
            Patience::Waits(_) => _ = client.receive(),
            Patience::HalfCloses => _ = client.half_close(),
            Patience::Closes => {}
        }
        drop(client);
        let caller = match self.story {
            Story::Once | Story::DeletedToken => return,
            Story::Again => own,
            Story::AgainElsewhere => other,
        };
        thread::sleep(self.pauses[1]);
        let (path, body) = self.request(SECOND);
        eventually("the second write is acknowledged", || {
            caller.call("PUT", &path, body.as_bytes()).is_ok_and(|it| it.status == 200)
        });
    }

    /// The path and the body of a write.
    fn request(&self, value: &str) -> (String, String) {
        let name = &self.name;
        match self.object {
            Object::Key => (format!("/v1/kv/{name}"), value.to_owned()),
            Object::Transaction => {
                let set =
                    json!({ "Verb": "set", "Key": name, "Value": BASE64_STANDARD.encode(value) });
                ("/v1/txn".to_owned(), json!([{ "KV": set }]).to_string())
            }
            Object::Check => (format!("/v1/agent/check/pass/{name}?note={value}"), String::new()),
            Object::Deregistration if value == FIRST => {
                (format!("/v1/agent/service/deregister/{name}"), String::new())
            }
            Object::Service | Object::Deregistration => {
                let service = json!({ "Name": name, "Tags": [value] });
                ("/v1/agent/service/register".to_owned(), service.to_string())
            }
        }
    }

    fn judge(&self, trial: &Trial, value: Option<&str>) {
        let has_first = value == (self.object != Object::Deregistration).then_some(FIRST);
        let is_local = ![Object::Key, Object::Transaction].contains(&self.object);
        let objects = if is_local { "writes to the agent" } else { "writes of keys" };
        let client = match self.patience {
            Patience::Waits(timeout) => format!("waits for {timeout:?}"),
            Patience::HalfCloses => "half-closes".to_owned(),
            Patience::Closes => "closes at once".to_owned(),
        };
        let (what, has_happened) = match self.story {
            Story::Once => (format!("are missing, of a client that {client}"), !has_first),
            Story::Again => ("are acknowledged and then lost".to_owned(), value != Some(SECOND)),
            Story::AgainElsewhere => {
                ("another agent acknowledges, and are then lost".to_owned(), value != Some(SECOND))
            }
            Story::DeletedToken => ("a deleted token has made".to_owned(), has_first),
        };
        if has_happened {
            trial.log(&format!("{self:?}: {value:?}"));
        }
        trial.count(&format!("{objects} that {what}"), has_happened);
    }
}

const PATIENCES: [Patience; 5] = [
    Patience::Waits(TIMEOUT),
    Patience::Waits(seconds(1)),
    Patience::Waits(Duration::from_millis(300)),
    Patience::HalfCloses,
    Patience::Closes,
];

/// The writers of each patience in one round.
const STORIES: [(Object, &[Story]); 5] = {
    use Story::{Again, AgainElsewhere, DeletedToken, Once};
    [
        (
            Object::Key,
            &[Once, Once, Once, Again, Again, AgainElsewhere, AgainElsewhere, DeletedToken],
        ),
        (Object::Transaction, &[Once, Again, AgainElsewhere]),
        (Object::Service, &[Once, Again, DeletedToken]),
        (Object::Check, &[Once, Again, DeletedToken]),
        (Object::Deregistration, &[Once, Again, DeletedToken]),
    ]
};

const FIRST: &str = "first";
const SECOND: &str = "second";
const ROUNDS: usize = 4;
const TIMEOUT: Duration = seconds(20);

/// After this time, the agent has read the first write, so that the second one is clearly later.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(500);
