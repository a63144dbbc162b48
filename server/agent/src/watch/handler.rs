//! Handlers, which receive the changes of a watch: a program or an HTTP request.
//!
//! An agent logs neither the arguments nor the output of a handler, because they may contain secrets.

use std::collections::BTreeMap;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tribune_base::secret::RedactedUrl;
use tribune_client::supervisor::{ProcessGroup, Terms};
use tribune_io::fetch::Request;
use tribune_io::tail;
use tribune_io::tls::Connector;
use tribune_local::definition::Tls;

use super::form::write;
use super::progress::Change;
use crate::program::{Program, ending};

/// The handler of one watch. It receives one change after the other.
#[derive(Clone, Debug, PartialEq)]
pub enum Handler {
    /// A program that runs once per change.
    Program(Program),
    /// An HTTP request per change.
    Http(Http),
}

/// An HTTP request that reports a change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Http {
    /// The URL, with the scheme `http` or `https`.
    pub url: String,
    /// The method. The default is `POST`.
    pub method: String,
    /// Additional headers, each with its values.
    pub headers: BTreeMap<String, Vec<String>>,
    /// How long a request may take.
    pub timeout: Duration,
    /// Whether any certificate is accepted.
    pub tls_skip_verify: bool,
}

/// The reason why a handler failed. It still receives the next change.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// The program could not be started.
    #[error("{0}")]
    Start(String),
    /// The program returned a failure, or a signal ended it.
    #[error("{}", ending(*.0))]
    Ended(ExitStatus),
    /// The request failed, or the response reports a failure.
    #[error("{0}")]
    Http(String),
}

impl Handler {
    /// Runs the handler for `change` and waits for its end. Returns its output and the result. Dropping the
    /// future ends the program.
    pub async fn notify(&self, change: &Change) -> (String, Result<(), HandlerError>) {
        match self {
            Self::Program(program) => notify(program, change).await,
            Self::Http(http) => http.notify(change).await,
        }
    }

    /// Returns the name of the handler for the log. Its arguments, variables and path may be secret.
    pub fn name(&self) -> String {
        let first = match self {
            Self::Program(Program::Words(words)) => words.first().map_or("", String::as_str),
            Self::Program(Program::Shell(line)) => line,
            Self::Http(http) => return RedactedUrl::origin(&http.url).to_string(),
        };
        first
            .trim_start()
            .split(|it: char| it.is_whitespace() || it == '=')
            .next()
            .unwrap_or_default()
            .to_owned()
    }
}

async fn notify(program: &Program, change: &Change) -> (String, Result<(), HandlerError>) {
    let mut tail = tail::Tail::new(OUTPUT_MAX);
    let started = async {
        let (reader, writer) = tail::pipe()?;
        let mut command = command_for(program, change.index);
        command.stdout(writer.try_clone()?).stderr(writer);
        io::Result::Ok((reader, tail::spawn(command).await?))
    };
    let (reader, mut child) = match started.await {
        Ok(started) => started,
        Err(error) => return (String::new(), Err(HandlerError::Start(program.explain(&error)))),
    };
    let input = write_input(&mut child, change);
    let (status, ()) = tokio::join!(tail.follow(&mut child, reader), input);
    let result = match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(HandlerError::Ended(status)),
        Err(error) => Err(HandlerError::Start(program.explain(&error))),
    };
    (tail.into_output(), result)
}

/// Returns the command for a change with this index. The program reads the change from its standard
/// input.
fn command_for(program: &Program, index: u64) -> Command {
    let mut command = program.command();
    command.env("CONSUL_INDEX", index.to_string()).stdin(Stdio::piped());
    command
}

/// Runs `program` with the standard output of this process, and passes it `change`.
pub async fn run(program: &Program, change: &Change) -> Result<(), HandlerError> {
    let failed = |error: io::Error| HandlerError::Start(program.explain(&error));
    let status = start(program, change).map_err(failed)?.wait().await.map_err(failed)?;
    if status.success() { Ok(()) } else { Err(HandlerError::Ended(status)) }
}

/// Like [`run`], for a caller that supervises the program.
pub fn start(program: &Program, change: &Change) -> io::Result<ProcessGroup> {
    let mut group = ProcessGroup::start(command_for(program, change.index), Terms::default())?;
    tokio::spawn(write_input(group.leader(), change));
    Ok(group)
}

/// Writes the change to the program's standard input and closes it. Ignores errors, because a program does
/// not have to read its input.
fn write_input(child: &mut Child, change: &Change) -> impl Future<Output = ()> + Send + use<> {
    let input = child.stdin.take();
    let text = write(&change.value, None) + "\n";
    async move {
        if let Some(mut input) = input {
            _ = input.write_all(text.as_bytes()).await;
        }
    }
}

impl Http {
    async fn notify(&self, change: &Change) -> (String, Result<(), HandlerError>) {
        let own = [
            ("Content-Type".to_owned(), "application/json".to_owned()),
            ("X-Consul-Index".to_owned(), change.index.to_string()),
        ];
        let more = self
            .headers
            .iter()
            .flat_map(|(name, values)| values.iter().map(|value| (name.clone(), value.clone())));
        let request = Request {
            url: self.url.clone(),
            method: self.method.clone(),
            headers: own.into_iter().chain(more).collect(),
            body: (write(&change.value, None) + "\n").into(),
            follows_redirects: true,
            tls: Tls { skip_verify: self.tls_skip_verify, server_name: String::new() },
            body_max: OUTPUT_MAX,
        };
        let failed = |text| (String::new(), Err(HandlerError::Http(text)));
        match request.send(&Connector::default(), self.timeout).await {
            Ok(response) if response.status.is_success() => (response.summary(&request), Ok(())),
            // The body may repeat the change.
            Ok(response) => failed(format!("the response has the status {}", response.status)),
            Err(error) => failed(error.reason),
        }
    }
}

/// The maximum size of the output to keep, in bytes.
const OUTPUT_MAX: usize = 4 * 1024;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn change() -> Change {
        Change { index: 7, value: json!({ "a": "<" }) }
    }

    async fn notify(program: Program) -> (String, Option<String>) {
        let (output, result) = Handler::Program(program).notify(&change()).await;
        (output, result.err().map(|it| it.to_string()))
    }

    fn shell(line: &str) -> Program {
        Program::Words(["sh", "-c", line].map(str::to_owned).to_vec())
    }

    #[tokio::test]
    async fn a_program_reads_the_change_and_its_output_is_returned() {
        let line = "echo $CONSUL_INDEX; echo out >&2; cat";
        assert_eq!(notify(shell(line)).await, ("7\nout\n{\"a\":\"\\u003c\"}\n".into(), None));
        let (output, error) = notify(Program::Shell("cat; exit 3".into())).await;
        assert_eq!(output, "{\"a\":\"\\u003c\"}\n");
        assert_eq!(error.as_deref(), Some("exit status 3"));
    }

    #[tokio::test]
    async fn failures_of_programs_are_described_like_in_the_original() {
        let nowhere = Program::Words(vec!["/nope".into()]);
        let want = "fork/exec /nope: no such file or directory";
        assert_eq!(notify(nowhere).await, (String::new(), Some(want.into())));
        let unknown = Program::Words(vec!["nope-nope".into()]);
        let want = "exec: \"nope-nope\": executable file not found in $PATH";
        assert_eq!(notify(unknown).await, (String::new(), Some(want.into())));
        let killed = notify(shell("kill -9 $$")).await;
        assert_eq!(killed, (String::new(), Some("signal: killed".into())));
    }

    #[tokio::test]
    async fn a_program_may_ignore_its_input_and_long_output_is_truncated() {
        let change = Change { index: 7, value: "x".repeat(1 << 20).into() };
        let handler = Handler::Program(shell("yes | head -c 9000"));
        let (output, result) = handler.notify(&change).await;
        assert!(output.starts_with("Captured 4096 of 9000 bytes\n...\n"), "{output:.40}");
        assert!(result.is_ok(), "{result:?}");
    }
}
