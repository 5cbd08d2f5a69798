//! Static checks of an expression. The `cel` crate has neither a type checker nor a cost limit, so
//! a misspelt field would only show as "unknown" in the middle of an outage.

use std::collections::BTreeSet;

use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, operators};
use quorate_config::problem::nearest;

use crate::expression::DEPTH_MAX;
use crate::variables::{FIELDS, LISTS, LOAD, enumeration, is_list};

/// How deeply `exists`, `all`, `filter` and `map` may be nested.
const LOOPS_MAX: usize = 2;

const FUNCTIONS: [&str; 13] = [
    "size",
    "contains",
    "startsWith",
    "endsWith",
    "int",
    "double",
    "string",
    "has",
    "exists",
    "exists_one",
    "all",
    "filter",
    "map",
];
/// The fields that are true or false.
const FLAGS: [&str; 13] = [
    "logs_in",
    "crossed_border",
    "needs_verify",
    "active_active",
    "writable",
    "automatic",
    "window_open",
    "held",
    "reached",
    "drained",
    "manager_active",
    "eligible",
    "possible",
];
/// The fields that are numbers, besides those that end in a unit.
const COUNTS: [&str; 13] = [
    "apply_errors",
    "conflicts",
    "value",
    "others_in_failed_region",
    "epoch",
    "needed",
    "voters",
    "health",
    "leftover_slots",
    "runs",
    "read_only",
    "stayed",
    "confidence",
];

/// What an expression may refer to besides the cluster.
pub(super) struct Scope<'a> {
    /// The names of the run's parameters; empty before a run exists.
    pub(super) params: &'a [&'a str],
    /// Whether `load` exists, as in the objectives of a drill.
    pub(super) load: bool,
}

/// What is wrong with an expression.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) what: String,
    /// The offending word, used to find its column; empty if there is none.
    pub(super) word: String,
    /// The nearest valid word.
    pub(super) nearest: Option<String>,
}

impl Fault {
    pub(super) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), word: String::new(), nearest: None }
    }

    pub(super) fn at(self, word: &str) -> Self {
        Self { word: word.to_owned(), ..self }
    }

    pub(super) fn too_deep() -> Self {
        Self::new(format!("the expression is nested more than {DEPTH_MAX} levels deep"))
    }

    fn unknown(what: &str, word: &str, valid: &[&str]) -> Self {
        let expected = match valid {
            [] => "there are none here".to_owned(),
            valid => format!("expected one of {}", valid.join(", ")),
        };
        let nearest = nearest(word, valid.iter().copied()).map(str::to_owned);
        Self { nearest, ..Self::new(format!("unknown {what} {word:?}: {expected}")).at(word) }
    }
}

/// What is known about the value of a subexpression.
#[derive(Clone, Debug, PartialEq)]
enum Shape {
    /// A variable that has fields, or one element of a list.
    Object(String),
    /// A variable that is a list, or a filtered part of it.
    Elements(String),
    /// A list literal.
    List,
    /// One field of a variable.
    Field(String, String),
    Text(String),
    Number,
    Other,
}

impl Shape {
    fn type_name(&self) -> Option<&'static str> {
        Some(match self {
            // `health` is a number for a node, and a word for the cluster.
            Shape::Field(variable, field) if !enumeration(variable, field).is_empty() => "a string",
            Shape::Field(variable, _) if variable == "params" => "a string",
            Shape::Field(_, field) if FLAGS.contains(&field.as_str()) => "a boolean",
            Shape::Field(_, field) if is_number(field) => "a number",
            Shape::Field(..) | Shape::Text(_) => "a string",
            Shape::Number => "a number",
            Shape::Object(_) | Shape::Elements(_) | Shape::List | Shape::Other => return None,
        })
    }
}

fn is_number(field: &str) -> bool {
    field.ends_with("_ms")
        || field.ends_with("_bytes")
        || COUNTS.contains(&field)
        || LOAD.1.contains(&field)
}

struct Walker<'a> {
    scope: &'a Scope<'a>,
    /// Loop variables and accumulators, innermost last.
    locals: Vec<(String, Shape)>,
    loops: usize,
    /// How many loops have been walked so far.
    loops_seen: usize,
    reads: BTreeSet<(String, String)>,
}

/// Checks an expression, and returns the (variable, field) pairs that it reads.
pub(super) fn check(
    tree: &IdedExpr,
    scope: &Scope<'_>,
) -> Result<BTreeSet<(String, String)>, Fault> {
    let mut walker =
        Walker { scope, locals: vec![], loops: 0, loops_seen: 0, reads: BTreeSet::new() };
    walker.walk(tree, 0)?;
    Ok(walker.reads)
}

/// Refuses a condition that is plainly not true or false.
pub(super) fn check_boolean(tree: &IdedExpr) -> Result<(), Fault> {
    let is_boolean = match &tree.expr {
        Expr::Select(select) => select.test || FLAGS.contains(&select.field.as_str()),
        Expr::Literal(literal) => matches!(literal, LiteralValue::Boolean(_)),
        Expr::Comprehension(each) => !matches!(each.accu_init.expr, Expr::List(_)),
        Expr::Call(call) => call.func_name != "size",
        _ => false,
    };
    is_boolean.then_some(()).ok_or_else(|| Fault::new("the condition must be true or false"))
}

impl Walker<'_> {
    fn walk(&mut self, tree: &IdedExpr, depth: u16) -> Result<Shape, Fault> {
        if depth > DEPTH_MAX {
            return Err(Fault::too_deep());
        }
        let depth = depth + 1;
        match &tree.expr {
            Expr::Ident(name) => self.variable(name),
            Expr::Select(select) => {
                let operand = self.walk(&select.operand, depth)?;
                let field = self.field(operand, &select.field)?;
                Ok(if select.test { Shape::Other } else { field })
            }
            Expr::Call(call) => self.call(call, depth),
            Expr::Comprehension(each) => self.comprehension(each, depth),
            Expr::List(list) => {
                list.elements.iter().try_for_each(|item| self.walk(item, depth).map(drop))?;
                Ok(Shape::List)
            }
            Expr::Map(map) => {
                for entry in &map.entries {
                    if let EntryExpr::MapEntry(entry) = &entry.expr {
                        self.walk(&entry.key, depth)?;
                        self.walk(&entry.value, depth)?;
                    }
                }
                Ok(Shape::Other)
            }
            Expr::Literal(LiteralValue::String(text)) => Ok(Shape::Text(text.inner().to_owned())),
            Expr::Literal(LiteralValue::Int(_) | LiteralValue::Double(_)) => Ok(Shape::Number),
            Expr::Literal(_) => Ok(Shape::Other),
            Expr::Struct(_) | Expr::Unspecified => Err(Fault::new("invalid CEL expression")),
        }
    }

    fn variable(&self, name: &str) -> Result<Shape, Fault> {
        if let Some((_, shape)) = self.locals.iter().rev().find(|(local, _)| local == name) {
            return Ok(shape.clone());
        }
        let known: Vec<&str> = FIELDS
            .iter()
            .chain(&LISTS)
            .map(|(name, _)| *name)
            .chain(["params"])
            .chain(self.scope.load.then_some(LOAD.0))
            .collect();
        match name {
            _ if is_list(name) => Ok(Shape::Elements(name.to_owned())),
            _ if known.contains(&name) => Ok(Shape::Object(name.to_owned())),
            _ => Err(Fault::unknown("variable", name, &known)),
        }
    }

    fn field(&mut self, of: Shape, field: &str) -> Result<Shape, Fault> {
        let variable = match of {
            Shape::Object(variable) => variable,
            Shape::Other => return Ok(Shape::Other),
            Shape::Elements(list) => {
                let what = format!("{list} is a list: write {list}.exists(n, n.{field} == …)");
                return Err(Fault::new(what).at(field));
            }
            _ => return Err(Fault::unknown("field", field, &[])),
        };
        let known = FIELDS.iter().chain(&LISTS).chain([&LOAD]).find(|(name, _)| *name == variable);
        let (what, known) = match known {
            Some((name, fields)) => (format!("{name} field"), *fields),
            None => ("parameter".to_owned(), self.scope.params),
        };
        if !known.contains(&field) {
            return Err(Fault::unknown(&what, field, known));
        }
        self.reads.insert((variable.clone(), field.to_owned()));
        Ok(Shape::Field(variable, field.to_owned()))
    }

    fn call(&mut self, call: &CallExpr, depth: u16) -> Result<Shape, Fault> {
        let name = call.func_name.as_str();
        if name.starts_with(|c: char| c.is_ascii_alphabetic()) && !FUNCTIONS.contains(&name) {
            return Err(Fault::unknown("function", name, &FUNCTIONS));
        }
        let operands = call.target.as_deref().into_iter().chain(&call.args);
        let shapes = operands.map(|e| self.walk(e, depth)).collect::<Result<Vec<_>, _>>()?;
        use operators::{EQUALS, GREATER, GREATER_EQUALS, INDEX, LESS, LESS_EQUALS, NOT_EQUALS};
        match (name, shapes.as_slice()) {
            (INDEX, [Shape::Elements(list), _]) => return Ok(Shape::Object(list.clone())),
            (INDEX, [object @ Shape::Object(_), Shape::Text(field)]) => {
                return self.field(object.clone(), field);
            }
            (EQUALS | NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS, [a, b]) => {
                comparable(a, b)?;
                comparable(b, a)?;
            }
            (operators::IN, [field, Shape::List]) => {
                if let Some(Expr::List(list)) = call.args.last().map(|list| &list.expr) {
                    for item in &list.elements {
                        comparable(field, &self.walk(item, depth)?)?;
                    }
                }
            }
            _ => {}
        }
        Ok(Shape::Other)
    }

    /// Loops run only over list variables and list literals, which bounds the cost of an evaluation.
    fn comprehension(&mut self, each: &ComprehensionExpr, depth: u16) -> Result<Shape, Fault> {
        let before = self.loops_seen;
        let range = self.walk(&each.iter_range, depth)?;
        // Feeding one loop's result to the next would let a value grow exponentially.
        if range == Shape::List && self.loops_seen > before {
            return Err(Fault::new("a list literal that is looped over must not contain a loop"));
        }
        self.loops_seen += 1;
        let element = match &range {
            Shape::Elements(list) => Shape::Object(list.clone()),
            Shape::List => Shape::Other,
            _ => {
                let what = "exists, all, filter and map work only on nodes, routes and probes, on their \
                            filter(…) and on list literals";
                return Err(Fault::new(what));
            }
        };
        if self.loops == LOOPS_MAX {
            let what =
                format!("exists, all, filter and map may be nested {LOOPS_MAX} deep at most");
            return Err(Fault::new(what));
        }
        self.loops += 1;
        self.locals.push((each.iter_var.clone(), element));
        self.locals.push((each.accu_var.clone(), Shape::Other));
        for part in [&each.accu_init, &each.loop_cond, &each.loop_step, &each.result] {
            self.walk(part, depth)?;
        }
        self.locals.truncate(self.locals.len() - 2);
        self.loops -= 1;
        Ok(if range != Shape::List && is_filter(each) { range } else { Shape::Other })
    }
}

/// `filter` expands to the step `condition ? result + [element] : result`.
fn is_filter(each: &ComprehensionExpr) -> bool {
    let Expr::Call(choice) = &each.loop_step.expr else { return false };
    let Some(Expr::Call(append)) = choice.args.get(1).map(|e| &e.expr) else { return false };
    let Some(Expr::List(added)) = append.args.get(1).map(|e| &e.expr) else { return false };
    choice.func_name == operators::CONDITIONAL
        && matches!(&added.elements[..], [one] if one.expr == Expr::Ident(each.iter_var.clone()))
}

/// Refuses to compare a field with a value that it can never have.
fn comparable(left: &Shape, right: &Shape) -> Result<(), Fault> {
    let Shape::Field(variable, field) = left else { return Ok(()) };
    if let Some((is, other)) = left.type_name().zip(right.type_name()).filter(|(a, b)| a != b) {
        let what = format!("{variable}.{field} is {is} and cannot be compared with {other}");
        return Err(Fault::new(what).at(field));
    }
    let values = if variable == "params" { &[] } else { enumeration(variable, field) };
    match right {
        Shape::Text(text) if !values.is_empty() && !values.contains(&text.as_str()) => {
            Err(Fault::unknown(&format!("value of {variable}.{field}"), text, values))
        }
        _ => Ok(()),
    }
}
