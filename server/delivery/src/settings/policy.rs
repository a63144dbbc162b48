//! The settings for rolling changes.

use std::time::Duration;

use super::block::Block;
use super::{Form, Mode, Settings};
use crate::rollout::Policy;

const MIN_HEALTHY_TIME: Duration = Duration::from_secs(5);

/// `settings` has all others.
pub(super) fn read(top: &mut Block, settings: &Settings) -> Result<Policy, String> {
    let max_parallel =
        top.parsed("max_parallel", "a number above 0", |it| it.parse().ok().filter(|it| 0 < *it))?;
    let (min_healthy_time, falls_back) =
        (top.duration("min_healthy_time")?, top.flag("fall_back")?.unwrap_or_default());
    if settings.mode == Mode::Once
        && (falls_back || min_healthy_time.is_some() || max_parallel.is_some())
    {
        return Err("-max-parallel, -min-healthy-time and -fall-back need a process that stays, so not -once".to_owned());
    }
    if max_parallel.is_some() && settings.report.is_none() {
        return Err(
            top.error("max_parallel", "needs -report, which names the instances that take turns")
        );
    }
    let follower = settings.outputs.iter().find(|it| match &it.form {
        Form::File(template, _) => template.reads_catalog,
        Form::Variables(variables) => !variables.services.is_empty(),
    });
    if let Some(output) = follower.filter(|_| max_parallel.is_some()) {
        let why = format!("a halted change would freeze the services or nodes in {}", output.name);
        return Err(top.error("max_parallel", &why));
    }
    if settings.mode == Mode::Once || settings.is_dry {
        return Ok(Policy::default());
    }
    let usual = (settings.program.is_some() || max_parallel.is_some()).then_some(MIN_HEALTHY_TIME);
    Ok(Policy {
        max_parallel,
        min_healthy_time: min_healthy_time.or(usual).unwrap_or_default(),
        falls_back,
    })
}
