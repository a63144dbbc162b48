//! Compares the keys that the datacenters have in a folder, before it is shared.

use std::collections::BTreeMap;

use hyper::Method;
use serde::Deserialize;
use tribune_api::diagnosis;
use tribune_api::federation::{Report, Status};
use tribune_base::json::base64_decode;

use super::survey::{Survey, primary, reason};

/// A folder that is not shared yet.
pub(super) struct Folder<'a> {
    pub(super) survey: &'a Survey,
    pub(super) name: &'a str,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    key: String,
    #[serde(flatten)]
    content: Content,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "PascalCase")]
struct Content {
    value: Option<String>,
    flags: u64,
    session: Option<String>,
}

type Keys = BTreeMap<String, Content>;

impl Folder<'_> {
    /// Fails if the keys of the primary would replace others.
    pub(super) fn check(&self, own: &Status, reports: &[Report]) -> Result<(), String> {
        let primary = primary(own, reports);
        self.compare(primary, &self.keys(primary)?, own, reports).map_err(|problem| {
            format!(
                "{problem}. With -force, the keys of {primary} replace those of the others, and `tribune datacenter lost` \
                 lists the differences"
            )
        })
    }

    /// The locks outside of the primary, which end when the folder is shared. Those that cannot be read are left out.
    pub(super) fn locks(&self, own: &Status, reports: &[Report]) -> Vec<String> {
        let (primary, mut locks) = (primary(own, reports), Vec::new());
        for Report { datacenter, status } in reports {
            if datacenter == primary || !status.as_ref().is_ok_and(|it| it.is_related(own)) {
                continue;
            }
            for (key, content) in self.keys(datacenter).unwrap_or_default() {
                locks.extend(content.session.map(|_| format!("{key:?} in {datacenter}")));
            }
        }
        locks
    }

    /// Gives the primary the keys of a datacenter in which the folder was shared, so that sharing it again removes none.
    pub(super) fn bring_keys(
        &self,
        from: &str,
        reports: &[Report],
        force: bool,
    ) -> Result<(), String> {
        let mut answers = reports.iter().filter_map(|it| it.status.as_ref().ok());
        let own = answers.find(|it| it.datacenter == from).expect("its list is known");
        let keys = self.keys(from)?;
        if !force {
            self.compare(from, &keys, own, reports).map_err(|problem| {
                format!("{problem}. With -force, the keys of {from} replace those of the others")
            })?;
        }
        let present = self.keys(&own.primary)?;
        for (key, content) in keys.iter().filter(|it| present.get(it.0) != Some(it.1)) {
            let value = base64_decode(content.value.as_deref().unwrap_or_default());
            let value = value.map_err(|it| it.to_string())?;
            let query = [("dc", &*own.primary), ("flags", &content.flags.to_string())];
            let path = format!("/v1/kv/{key}");
            self.survey.change(&Method::PUT, &path, &query, value.into()).map_err(reason)?;
        }
        Ok(())
    }

    /// Fails if a datacenter may have a key that is not among the wanted ones, which are those of `source`.
    fn compare(
        &self,
        source: &str,
        wanted: &Keys,
        own: &Status,
        reports: &[Report],
    ) -> Result<(), String> {
        for Report { datacenter, status } in reports.iter().filter(|it| it.datacenter != source) {
            match status {
                Ok(status) if !status.is_related(own) => continue,
                Ok(_) => {}
                Err(error) => return Err(format!("The keys of {datacenter} are unknown: {error}")),
            }
            let keys = self.keys(datacenter)?;
            let different = keys.iter().filter(|(key, content)| wanted.get(*key) != Some(content));
            let different: Vec<_> = different.map(|it| format!("{:?}", it.0)).collect();
            if !different.is_empty() {
                let names = diagnosis::list(&different);
                return Err(format!(
                    "{datacenter} has keys that {source} lacks or has otherwise: {names}"
                ));
            }
        }
        Ok(())
    }

    fn keys(&self, datacenter: &str) -> Result<Keys, String> {
        let unknown = |why| format!("The keys of {datacenter} are unknown: {why}");
        let query = [("dc", datacenter), ("recurse", "")];
        let reply = self.survey.client.get(&format!("/v1/kv/{}", self.name), &query);
        let reply = reply.map_err(|it| unknown(reason(it)))?;
        if reply.is_filtered {
            return Err(unknown("the token may not read all of them".to_owned()));
        }
        if reply.status == 404 {
            return Ok(Keys::new());
        }
        let rows: Vec<Row> = reply.json().map_err(|it| unknown(reason(it)))?;
        Ok(rows.into_iter().map(|it| (it.key, it.content)).collect())
    }
}
