//! Docker checks, which run a program in a container.
//!
//! After a timeout, a Docker check stays critical until its program has ended.

use http::Method;
use http_body_util::BodyExt as _;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tribune_base::duration;
use tribune_base::time::Duration;
use tribune_local::CheckOutcome;
use tribune_local::container::engine::is_id;

use super::{critical, status_of};
use crate::engine::{Engine, accepted};
use crate::tail::Tail;

/// Runs the program until it ends. No request kills it, so after a timeout no other starts while it runs.
pub(crate) async fn run(
    engine: &Engine,
    container: &str,
    args: &[String],
    output_max: usize,
    timeout: Duration,
) -> CheckOutcome {
    let (key, mut tail) = ((container.to_owned(), args.to_vec()), Tail::new(output_max));
    let mut started = engine.state().overdue.remove(&key);
    let executed = async {
        if let Some(last) = &started
            && inspect(engine, last).await?["Running"] == true
        {
            return Err("the last run of this check has timed out, and has not ended".to_owned());
        }
        started = None;
        let id = started.insert(create(engine, container, args).await?);
        follow(engine, id, &mut tail).await?;
        loop {
            // The output can end before the program does.
            let state = inspect(engine, id).await?;
            if state["Running"] != true {
                return Ok(state["ExitCode"].as_i64());
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let output = match tokio::time::timeout(timeout, executed).await {
        Ok(Ok(code)) => {
            return CheckOutcome { status: status_of(code), output: tail.into_output() };
        }
        Ok(Err(why)) => format!("Docker check in {container}: {why}"),
        Err(_) => format!(
            "Timed out ({}) running check\n\n{}",
            duration::format(timeout),
            tail.into_output()
        ),
    };
    engine.state().overdue.extend(started.map(|it| (key, it)));
    critical(output)
}

/// Returns the id of a new execution.
async fn create(engine: &Engine, container: &str, args: &[String]) -> Result<String, String> {
    let path = format!("/containers/{}/exec", utf8_percent_encode(container, NON_ALPHANUMERIC));
    let request = json!({ "AttachStdout": true, "AttachStderr": true, "Cmd": args });
    let body = engine
        .call(Method::POST, &path, Some(request))
        .await?
        .ok_or("there is no such container")?;
    let created: Value = serde_json::from_slice(&body).unwrap_or_default();
    Ok(created["Id"]
        .as_str()
        .filter(|it| is_id(it))
        .ok_or("the engine has returned no id")?
        .to_owned())
}

/// The state of an execution. `null` if the engine has forgotten it.
async fn inspect(engine: &Engine, id: &str) -> Result<Value, String> {
    let body = engine.call(Method::GET, &format!("/exec/{id}/json"), None).await?;
    Ok(body.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default())
}

/// Starts an execution, and reads its output to the end.
async fn follow(engine: &Engine, id: &str, tail: &mut Tail) -> Result<(), String> {
    let request = json!({ "Detach": false, "Tty": false });
    let mut body =
        accepted(engine.send(Method::POST, &format!("/exec/{id}/start"), Some(request)).await?)
            .await?;
    let mut frames = Frames::default();
    while let Some(frame) = body.frame().await {
        frames.read(&frame.map_err(|it| it.to_string())?.into_data().unwrap_or_default(), tail);
    }
    Ok(())
}

/// Takes output out of its frames. Each has a head of eight bytes, of which the last four are its length.
#[derive(Default)]
struct Frames {
    head: Vec<u8>,
    /// The bytes of the current frame that are still to come.
    left: usize,
}

impl Frames {
    fn read(&mut self, mut bytes: &[u8], tail: &mut Tail) {
        while let Some((first, rest)) = bytes.split_first() {
            if self.left == 0 {
                self.head.push(*first);
                if let [_, _, _, _, a, b, c, d] = self.head[..] {
                    self.left = u32::from_be_bytes([a, b, c, d]) as usize;
                    self.head.clear();
                }
                bytes = rest;
            } else {
                let (output, rest) = bytes.split_at(self.left.min(bytes.len()));
                tail.push(output);
                (self.left, bytes) = (self.left - output.len(), rest);
            }
        }
    }
}

const POLL: Duration = Duration::from_millis(20);

#[test]
fn frames_may_be_split_anywhere() {
    let stream = b"\x01\0\0\0\0\0\0\x03out\x02\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\x04 err";
    for len in 1..=stream.len() {
        let (mut frames, mut tail) = (Frames::default(), Tail::new(100));
        stream.chunks(len).for_each(|it| frames.read(it, &mut tail));
        assert_eq!(tail.into_output(), "out err", "pieces of {len}");
    }
}
