//! A web server as the target of health checks and logins, which tests can stop and restart.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::ports::Ports;

/// A web server that gives all requests the same response, at first with status 200. It stops when the value is
/// dropped.
#[derive(Debug)]
pub struct Web {
    /// The listen address, which stays the same after a restart.
    pub addr: SocketAddr,
    /// How long each response takes, from the next start on.
    pub delay: Duration,
    response: Arc<Mutex<String>>,
    running: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
    _ports: Ports,
}

impl Web {
    /// Starts the server on an unused port.
    pub fn start() -> Self {
        // An outgoing connection could take an ephemeral port while the server is stopped.
        let ports = Ports::reserve();
        let addr = ([127, 0, 0, 1], ports.list()[0]).into();
        let mut web = Self {
            addr,
            delay: Duration::ZERO,
            response: Arc::default(),
            running: None,
            _ports: ports,
        };
        web.answer("200 OK", "ok");
        web.restart();
        web
    }

    /// Sets the response to later requests.
    pub fn answer(&self, status: &str, body: &str) {
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        *self.response.lock().expect("the server does not panic") = response;
    }

    /// Starts the server again on the same port.
    pub fn restart(&mut self) {
        let listener = TcpListener::bind(self.addr).expect("the port is unused");
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, response) = (Arc::clone(&stop), Arc::clone(&self.response));
        let delay = self.delay;
        let thread = thread::spawn(move || {
            for stream in listener.incoming() {
                if stopped.load(Ordering::SeqCst) {
                    return;
                }
                let Ok(mut stream) = stream else { continue };
                let _ = stream.read(&mut [0; 4_096]);
                thread::sleep(delay);
                let response = response.lock().expect("the test has not panicked").clone();
                let _ = stream.write_all(response.as_bytes());
            }
        });
        self.running = Some((stop, thread));
    }

    /// Stops the server. Further connections are refused.
    pub fn stop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            stop.store(true, Ordering::SeqCst);
            // Open a connection, because the thread checks the flag only after accepting one.
            let _ = std::net::TcpStream::connect(self.addr);
            thread.join().expect("the server does not panic");
        }
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        self.stop();
    }
}
