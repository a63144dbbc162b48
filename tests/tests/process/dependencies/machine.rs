//! A machine whose name server and syslog belong to the test.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};
use std::thread;

use tribune_tests::agent::{Agent, WAIT_MAX};
use tribune_tests::network::Network;

/// A network namespace with a name server. That gives 127.0.0.1 for names that contain `good`, and ignores all others.
pub(super) struct Machine {
    questions: Arc<Mutex<Vec<String>>>,
    _network: Network,
}

impl Machine {
    /// This thread enters the namespace.
    pub(super) fn create() -> Self {
        let machine = Self { questions: Arc::default(), _network: Network::create(0) };
        let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
        socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let questions = Arc::clone(&machine.questions);
        thread::spawn(move || {
            let mut packet = [0; 512];
            while let Ok((len, from)) = socket.recv_from(&mut packet) {
                let question = String::from_utf8_lossy(&packet[12..len]).into_owned();
                if question.contains("good") {
                    socket.send_to(&answer(&packet[..len]), from).unwrap();
                }
                questions.lock().unwrap().push(question);
            }
        });
        machine
    }

    /// Whether the name server has got a question with this label.
    pub(super) fn was_asked(&self, label: &str) -> bool {
        self.questions.lock().unwrap().iter().any(|it| it.contains(label))
    }

    /// Starts an agent in a mount namespace, where a lookup without an answer outlasts the test. `/dev/log` leads to the
    /// path `syslog` in the agent's directory.
    pub(super) fn spawn(&self, agent: &mut Agent) {
        let (dir, binary) = (agent.dir().display(), agent.binary.display());
        let mut script = format!("#!/bin/sh\nset -e\ncd {dir}\n");
        for (name, text) in FILES {
            fs::write(agent.dir().join(name), text).unwrap();
            script += &format!("mount --bind {name} /etc/{name}\n");
        }
        script += &format!(
            "mkdir dev; mount -t tmpfs none dev; ln -s {dir}/syslog dev/log
            for name in null urandom; do touch dev/$name; mount --bind /dev/$name dev/$name; done
            mount --rbind dev /dev; exec {binary} \"$@\"\n"
        );
        fs::write(agent.dir().join("inside"), script).unwrap();
        let wrapper = agent.dir().join("tribune");
        fs::write(&wrapper, format!("#!/bin/sh\nexec unshare --mount sh {dir}/inside \"$@\"\n"))
            .unwrap();
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o700)).unwrap();
        agent.binary = wrapper;
        agent.spawn();
    }
}

/// Only a question of the type A gets a record.
fn answer(question: &[u8]) -> Vec<u8> {
    let mut answer = question.to_vec();
    (answer[2], answer[3]) = (0x81, 0x80);
    if question.ends_with(&[0, 1, 0, 1]) {
        answer[7] = 1;
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 127, 0, 0, 1]);
    }
    answer
}

const FILES: [(&str, &str); 3] = [
    ("resolv.conf", "nameserver 127.0.0.1\nsearch .\noptions timeout:30 attempts:5\n"),
    ("hosts", "::1 localhost\n127.0.0.1 localhost\n127.0.0.1 listed.example\n"),
    ("nsswitch.conf", "hosts: files dns\n"),
];
