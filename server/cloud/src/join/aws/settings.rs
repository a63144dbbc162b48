//! The settings that all SDKs of AWS share: variables, and a profile in two files.

use std::collections::BTreeMap;

use crate::{read, variable};

/// A nested key has the form `outer.inner`.
pub(super) type Section = BTreeMap<String, String>;

#[derive(Default)]
pub(super) struct Settings {
    /// `None`: no variable names a profile.
    pub(super) named_profile: Option<String>,
    /// The profile in the file `credentials`, and in the file `config`.
    pub(super) sections: [Option<Section>; 2],
    /// The section that the key `services` names.
    services: Section,
    /// Why a file cannot be read.
    pub(super) problem: Option<String>,
}

impl Settings {
    pub(super) fn load() -> Self {
        let named_profile = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
        let mut this = Self { named_profile, ..Self::default() };
        let files = [
            ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"),
            ("AWS_CONFIG_FILE", "~/.aws/config"),
        ];
        let [credentials, config] = files.map(|(name, default)| {
            let path = crate::expand_home(variable(name).as_deref().unwrap_or(default));
            let text = Some(path).filter(|it| it.exists()).map(read);
            text.and_then(|it| it.map_err(|why| this.problem = Some(why)).ok()).unwrap_or_default()
        });
        let name = this.profile_name();
        let bare = || section(&config, name).filter(|_| name == "default");
        this.sections = [
            section(&credentials, name),
            section(&config, &format!("profile {name}")).or_else(bare),
        ];
        let services =
            this.of_profile("services").and_then(|it| section(&config, &format!("services {it}")));
        Self { services: services.unwrap_or_default(), ..this }
    }

    pub(super) fn profile_name(&self) -> &str {
        self.named_profile.as_deref().unwrap_or("default")
    }

    pub(super) fn of_profile(&self, key: &str) -> Option<String> {
        self.sections.iter().flatten().find_map(|it| it.get(key)).cloned()
    }

    /// A variable such as `AWS_CA_BUNDLE`, or else the key `ca_bundle` of the profile.
    pub(super) fn get(&self, key: &str) -> Option<String> {
        variable(&format!("AWS_{}", key.to_uppercase())).or_else(|| self.of_profile(key))
    }

    pub(super) fn is_on(&self, key: &str) -> bool {
        self.get(key).is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    pub(super) fn region(&self) -> Option<String> {
        ["AWS_REGION", "AWS_DEFAULT_REGION"]
            .into_iter()
            .find_map(variable)
            .or_else(|| self.of_profile("region"))
    }

    /// The URL of EC2 or STS, unless the provider has its `own`.
    pub(super) fn endpoint(&self, own: Option<&str>, service: &str, region: &str) -> String {
        let configured = variable(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()))
            .or_else(|| variable("AWS_ENDPOINT_URL"))
            .or_else(|| self.services.get(&format!("{service}.endpoint_url")).cloned())
            .or_else(|| self.of_profile("endpoint_url"))
            .filter(|_| !self.is_on("ignore_configured_endpoint_urls"));
        let url =
            own.map(str::to_owned).or(configured).unwrap_or_else(|| self.host(service, region));
        if url.contains("://") { url } else { format!("https://{url}") }
    }

    fn host(&self, service: &str, region: &str) -> String {
        let partition = PARTITIONS.iter().find(|it| region.starts_with(it.0));
        let is_dual = self.is_on("use_dualstack_endpoint");
        let domain =
            partition.map_or(["amazonaws.com", "api.aws"], |it| it.1)[usize::from(is_dual)];
        // The ordinary endpoints of GovCloud comply with FIPS.
        let is_fips =
            self.is_on("use_fips_endpoint") && (is_dual || !region.starts_with("us-gov-"));
        format!("{service}{}.{region}.{domain}", if is_fips { "-fips" } else { "" })
    }
}

/// One section of an INI file.
fn section(text: &str, name: &str) -> Option<Section> {
    let (mut found, mut is_inside, mut outer) = (None, false, (String::new(), 0));
    for line in text.split(['\n', '\r']) {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
        if let Some((title, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_inside = title.replace('"', "").split_whitespace().eq(name.split_whitespace());
            found = found.or_else(|| is_inside.then(Section::new));
        } else if let Some((key, value)) = line.split_once(['=', ':'])
            && let Some(found) =
                found.as_mut().filter(|_| is_inside && !line.starts_with(['#', ';']))
        {
            let key = key.trim().to_lowercase();
            let end = [" #", " ;", "\t#", "\t;"].iter().filter_map(|it| value.find(it)).min();
            let end = end.filter(|it| value[..*it].matches('"').count().is_multiple_of(2));
            let value = value[..end.unwrap_or(value.len())].trim();
            let value = if value.contains(' ') { value } else { value.trim_matches('"') };
            if indent <= outer.1 {
                outer.0.clear();
            }
            if value.is_empty() {
                outer = (key + ".", indent);
            } else {
                found.insert(outer.0.clone() + &key, value.to_owned());
            }
        }
    }
    found
}

/// The beginnings of regions outside of the main partition, each with its domains for IPv4 and for both families.
const PARTITIONS: [(&str, [&str; 2]); 6] = [
    ("cn-", ["amazonaws.com.cn", "api.amazonwebservices.com.cn"]),
    ("eu-isoe-", ["cloud.adc-e.uk", "api.cloud-aws.adc-e.uk"]),
    ("eusc-", ["amazonaws.eu", "api.amazonwebservices.eu"]),
    ("us-iso-", ["c2s.ic.gov", "api.aws.ic.gov"]),
    ("us-isob-", ["sc2s.sgov.gov", "api.aws.scloud"]),
    ("us-isof-", ["csp.hci.ic.gov", "api.aws.hci.ic.gov"]),
];

#[test]
fn a_section_has_neither_comments_nor_the_keys_of_others() {
    let text = "[a]\r\nk=1\r\n[ b ] ; c\r\n# k = 2\r\n  K = x+/= # d\r\ns3 =\r\n k = 4\nl = \"5\"\n[c]\rk=3";
    let want =
        [("k", "x+/="), ("s3.k", "4"), ("l", "5")].map(|it| (it.0.to_owned(), it.1.to_owned()));
    assert_eq!((section(text, "b"), section(text, "d")), (Some(want.into()), None));
}
