//! Rewrites a parsed template, so that functions of ours do what the library lacks: methods, the rules for missing
//! fields, Go's way to print numbers, and the line of an error.

use std::mem;

use gotmpl::parse::{
    ActionNode, BranchNode, CommandNode, Expr, ListNode, Node, Number, PipeNode, Pos, SmolStr,
    TemplateNode,
};

// The added functions. No template can spell these names.

/// Gets the line of the next action.
pub(super) const AT: &str = "(at)";
/// Gets a value and the names of fields, each in the one before.
pub(super) const FIELD: &str = "(field)";
/// Gets a value, the name of a method, and its arguments.
pub(super) const METHOD: &str = "(method)";
/// Gets a value that is printed.
pub(super) const SHOW: &str = "(show)";
/// Gets a value that is stored in a variable, or read from one or from the dot.
pub(super) const KEEP: &str = "(keep)";
/// Gets the value of a `range`.
pub(super) const RANGE: &str = "(range)";
/// Gets the index, or the name of the entry, in each turn of a `range`.
pub(super) const KEY: &str = "(key)";

pub(super) const ADDED: [&str; 7] = [AT, FIELD, METHOD, SHOW, KEEP, RANGE, KEY];

/// Collects the functions that the template calls, with their lines.
#[derive(Debug, Default)]
pub(super) struct Rewriter {
    pub(super) calls: Vec<(usize, SmolStr)>,
}

impl Rewriter {
    pub(super) fn list(&mut self, list: &mut ListNode) {
        for mut node in mem::take(&mut list.nodes) {
            if let Node::Template(inner) = node {
                node = action(inner.pos, included(inner));
            }
            let pos = match &mut node {
                Node::Action(ActionNode { pos, pipe }) => {
                    self.pipe(pipe);
                    let last = if pipe.decl.is_empty() { SHOW } else { KEEP };
                    pipe.commands.push(command(*pos, last, Vec::new()));
                    Some(*pos)
                }
                Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
                    self.pipe(&mut branch.pipe);
                    self.list(&mut branch.body);
                    branch.body.nodes.insert(0, at(branch.pos));
                    branch.else_body.iter_mut().for_each(|it| self.list(it));
                    Some(branch.pos)
                }
                Node::List(inner) => {
                    self.list(inner);
                    None
                }
                Node::Text(_)
                | Node::Template(_)
                | Node::Define(_)
                | Node::Break(_)
                | Node::Continue(_) => None,
            };
            if let Node::Range(BranchNode { pos, pipe, body, .. }) = &mut node {
                pipe.commands.push(command(*pos, RANGE, Vec::new()));
                if let [name, _] = &pipe.decl[..] {
                    let key =
                        command(*pos, KEY, vec![Expr::Variable(*pos, name.clone(), Vec::new())]);
                    let pipe = assignment(name.clone(), vec![key]);
                    body.nodes.insert(0, Node::Action(ActionNode { pos: *pos, pipe }));
                }
            }
            list.nodes.extend(pos.map(at).into_iter().chain([node]));
        }
    }

    fn pipe(&mut self, pipe: &mut PipeNode) {
        for (n, CommandNode { pos, args }) in pipe.commands.iter_mut().enumerate() {
            let has_arguments = 0 < n || 1 < args.len();
            if has_arguments && let Some(method) = fields(&mut args[0]).and_then(Vec::pop) {
                args.insert(1, Expr::String(*pos, method.as_str().into()));
                args.insert(0, Expr::Identifier(*pos, METHOD.into()));
            }
            args.iter_mut().for_each(|it| self.expression(it));
        }
    }

    fn expression(&mut self, expression: &mut Expr) {
        let pos = expression.pos();
        let names = fields(expression).map(mem::take).unwrap_or_default();
        match expression {
            Expr::Identifier(_, name) if ADDED.contains(&name.as_str()) => {}
            Expr::Identifier(_, name) => self.calls.push((pos.line, name.clone())),
            Expr::Pipe(_, pipe) => self.pipe(pipe),
            Expr::Chain(_, inner, _) => self.expression(inner),
            Expr::Dot(_)
            | Expr::Field(..)
            | Expr::Variable(..)
            | Expr::String(..)
            | Expr::Number(..)
            | Expr::Bool(..)
            | Expr::Nil(_) => {}
        }
        if !names.is_empty() {
            let names = names.iter().map(|it| Expr::String(pos, it.as_str().into()));
            let args = [mem::replace(expression, Expr::Nil(pos))].into_iter().chain(names);
            *expression = Expr::Pipe(pos, pipe(command(pos, FIELD, args.collect())));
        } else if let Expr::Dot(_) | Expr::Variable(..) = expression {
            *expression = Expr::Pipe(pos, pipe(command(pos, KEEP, vec![expression.clone()])));
        }
    }
}

fn assignment(variable: SmolStr, commands: Vec<CommandNode>) -> PipeNode {
    PipeNode { pos: commands[0].pos, decl: vec![variable], commands, is_assign: true }
}

fn fields(expression: &mut Expr) -> Option<&mut Vec<SmolStr>> {
    if let Expr::Field(_, names) | Expr::Variable(_, _, names) | Expr::Chain(_, _, names) =
        expression
    {
        return Some(names);
    }
    None
}

/// The action `template` becomes the function `executeTemplate`, so that one limit of depth holds for both.
fn included(TemplateNode { pos, name, pipe }: TemplateNode) -> CommandNode {
    let args = [Expr::String(pos, name.as_str().into())].into_iter();
    command(pos, "executeTemplate", args.chain(pipe.map(|it| Expr::Pipe(pos, it))).collect())
}

fn at(pos: Pos) -> Node {
    action(pos, command(pos, AT, vec![Expr::Number(pos, Number::Int(pos.line as i64))]))
}

fn action(pos: Pos, command: CommandNode) -> Node {
    Node::Action(ActionNode { pos, pipe: pipe(command) })
}

fn pipe(command: CommandNode) -> PipeNode {
    PipeNode { pos: command.pos, decl: Vec::new(), commands: vec![command], is_assign: false }
}

fn command(pos: Pos, function: &str, mut args: Vec<Expr>) -> CommandNode {
    args.insert(0, Expr::Identifier(pos, function.into()));
    CommandNode { pos, args }
}
