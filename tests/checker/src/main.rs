//! Lets Porcupine check that a history is linearizable. This program only has the model: what each step does to a key.
//!
//! `checker FILE` reads one [`Operation`] from each line of JSON, and prints a line for each folder that it cannot accept.
//! It then exits with 1. For a folder whose operations have no order, it writes a drawing beside the file.

mod operation;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use porcupine_rs::{CheckResult, Model};

use crate::operation::{KEYS, Operation, Outcome, Row, Step};

/// The keys of one folder, at a single server without faults.
#[derive(Clone, Debug)]
struct Folder;

impl Model for Folder {
    type State = [Option<Row>; KEYS];
    type Op = Operation;
    type Metadata = ();

    fn init() -> Self::State {
        [None; KEYS]
    }

    fn step(before: &Self::State, operation: &Operation) -> (bool, Self::State) {
        let mut after = *before;
        for (key, step) in &operation.steps {
            if !execute(*step, operation.client, &mut after[*key]) {
                return (operation.outcome != Outcome::Done, *before);
            }
        }
        (operation.outcome != Outcome::Unmet, after)
    }

    fn describe_operation(operation: &Operation) -> String {
        format!("{:?}: {:?}", operation.steps, operation.outcome)
    }
}

/// Returns whether the condition of the step holds. Otherwise `row` is of no use afterwards.
fn execute(step: Step, client: u32, row: &mut Option<Row>) -> bool {
    let before = *row;
    let holder = before.and_then(|it| it.holder);
    *row = match step {
        Step::Read(_) | Step::CheckSession => before,
        Step::Set(value) | Step::Cas(_, value) => Some(Row { value, holder }),
        Step::Delete | Step::DeleteCas(_) => None,
        Step::Acquire(value) => Some(Row { value, holder: Some(client) }),
        Step::Release(value) => Some(Row { value, holder: None }),
    };
    match step {
        Step::Set(_) | Step::Delete => true,
        Step::Read(seen) => seen == before,
        Step::Cas(from, _) => from == before.map(|it| it.value),
        Step::DeleteCas(from) => before.is_none_or(|it| it.value == from),
        Step::Acquire(_) => holder.is_none_or(|it| it == client),
        Step::Release(_) | Step::CheckSession => holder == Some(client),
    }
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let file = PathBuf::from(env::args_os().nth(1).ok_or("usage: checker FILE")?);
    let mut operations: Vec<Operation> = Vec::new();
    for line in fs::read_to_string(&file)?.lines() {
        operations.push(serde_json::from_str(line)?);
    }
    let end = operations.iter().map(|it| it.returned).max().ok_or("the history is empty")?;
    let mut folders = BTreeMap::<_, Vec<_>>::new();
    for operation in operations {
        // An operation that never takes effect has its place after all others.
        let returned = if operation.outcome == Outcome::Unknown { end } else { operation.returned };
        folders.entry(operation.folder).or_default().push(porcupine_rs::Operation::<Folder> {
            client_id: Some(operation.client),
            call_time: operation.invoked.as_nanos().try_into()?,
            return_time: returned.as_nanos().try_into()?,
            op: operation,
            metadata: None,
        });
    }

    let mut code = ExitCode::SUCCESS;
    for (folder, history) in folders {
        match porcupine_rs::check_operations_timeout(&history, TIMEOUT) {
            CheckResult::Ok => continue,
            CheckResult::Unknown => println!("folder {folder} takes too long to check"),
            CheckResult::Illegal => {
                let drawing = file.with_extension(format!("{folder}.html"));
                let (_, info) = porcupine_rs::check_operations_info_timeout(&history, TIMEOUT);
                porcupine_rs::visualize_path(&info, &drawing)?;
                println!("folder {folder} is not linearizable: see {}", drawing.display());
            }
        }
        code = ExitCode::FAILURE;
    }
    Ok(code)
}

/// How long the search may take for one folder.
const TIMEOUT: Duration = Duration::from_secs(60);
