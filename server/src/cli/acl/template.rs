//! `tribune acl templated-policy`.

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::Value;

use super::print::{self, text};
use super::{connect, edit, kind, missing};
use crate::cli::client::Reply;
use crate::cli::format::Format;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

#[derive(Debug, Subcommand)]
pub(crate) enum Template {
    /// List the names of the templates
    List(Shared),
    /// Show a template
    Read {
        /// The name of the template, such as builtin/service.
        #[arg(long, value_name = "name")]
        name: Option<String>,
        /// Also show the schema of the variables and the text of the template.
        #[arg(long)]
        meta: bool,
        #[command(flatten)]
        shared: Shared,
    },
    /// Show the policy that a template and its variables make
    Preview {
        /// The name of the template, such as builtin/service.
        #[arg(long, value_name = "name")]
        name: Option<String>,
        /// A variable of the template.
        #[arg(long, value_name = "name:value", conflicts_with = "file")]
        var: Vec<String>,
        /// A file with the template's name and variables, instead of -name and -var.
        #[arg(long, value_name = "path")]
        file: Option<String>,
        #[command(flatten)]
        shared: Shared,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Shared {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Template {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (Self::List(shared) | Self::Read { shared, .. } | Self::Preview { shared, .. }) = self;
        let client = connect(&shared.target, terminal)?;
        let send = |method, path: &str, body: String| {
            let reply = client.request(&method, &format!("/v1/acl/{path}"), &[], body.into());
            reply
                .and_then(Reply::json::<Value>)
                .map_err(|error| format!("Error reading templated policy: {error}"))
        };
        let (pretty, value) = match self {
            Self::List(_) => {
                let all = send(Method::GET, "templated-policies", String::new())?;
                let mut names: Vec<_> =
                    all.as_object().into_iter().flatten().map(|it| it.0.as_str()).collect();
                names.sort_unstable();
                (names.join("\n"), all)
            }
            Self::Read { name, meta, .. } => {
                let name = name.as_ref().ok_or_else(|| missing("name"))?;
                let template =
                    send(Method::GET, &format!("templated-policy/name/{name}"), String::new())?;
                (describe(&template, *meta), template)
            }
            Self::Preview { name, var, file, .. } => {
                let templates = match (name, file) {
                    (Some(name), None) => vec![edit::template(name, var)?],
                    (None, Some(file)) => edit::templates_in(terminal, file)?,
                    _ => {
                        return Err(Failure::new(
                            "Must specify either the -name or -file parameters",
                        ));
                    }
                };
                let [template] = templates.as_slice() else {
                    return Err(Failure::new(
                        "Can only preview a single templated policy at a time",
                    ));
                };
                let path = format!("templated-policy/preview/{}", text(&template["TemplateName"]));
                let policy = send(Method::POST, &path, template["TemplateVariables"].to_string())?;
                (print::object(&kind::POLICY, &policy, false), policy)
            }
        };
        print::either(&shared.format, terminal, &value, &pretty);
        Ok(())
    }
}

fn describe(template: &Value, meta: bool) -> String {
    let [name, description, schema, rules] =
        ["TemplateName", "Description", "Schema", "Template"].map(|it| text(&template[it]));
    let (variables, flag) = if schema.is_empty() {
        (" None", "")
    } else {
        ("\n\tName: String - Required", " -var name:api")
    };
    let more =
        if meta { format!("\nSchema:\n{schema}\nRaw Template:\n{rules}") } else { String::new() };
    format!(
        "Name:            {name}\nDescription:     {description}\nInput variables:{variables}\n\
         Example usage:\n\ttribune acl token create -templated-policy {name}{flag}{more}"
    )
}
