//! Limits a query to certain series before it is sent to another server.

use promql_parser::label::{MatchOp, Matcher};
use promql_parser::parser::{Expr, MatrixSelector};

use super::syntax;
use crate::{Error, Result};

/// Rewrites a query so that every selector requires `label` to have one of `values`.
pub fn restrict(query: &str, label: &str, values: &[String]) -> Result<String> {
    let alternatives: Vec<String> = values.iter().map(|value| regex::escape(value)).collect();
    // Without values, the pattern must not match the empty value of a missing label.
    let pattern = if values.is_empty() { "a^".to_owned() } else { alternatives.join("|") };
    let regex = regex::Regex::new(&format!("^(?:{pattern})$"));
    let regex = regex.map_err(|error| Error::Invalid(error.to_string()))?;

    let mut expression = syntax::parse(query)?;
    add_matcher(&mut expression, &Matcher::new(MatchOp::Re(regex), label, &pattern));
    let text = expression.to_string();

    // The other server sees only the text, so the text must mean what was built.
    let mut reread = promql_parser::parser::parse(&text).map_err(Error::Invalid)?;
    for tree in [&mut expression, &mut reread] {
        normalize(tree);
    }
    if reread != expression {
        return Err(Error::Unsupported("this form of query on an external server".to_owned()));
    }
    Ok(text)
}

fn add_matcher(expression: &mut Expr, matcher: &Matcher) {
    for_each_selector(expression, &mut |matchers| matchers.push(matcher.clone()));
}

/// Printing may reorder the matchers of a selector.
fn normalize(expression: &mut Expr) {
    for_each_selector(expression, &mut |matchers| matchers.sort_by_key(ToString::to_string));
}

fn for_each_selector(expression: &mut Expr, change: &mut impl FnMut(&mut Vec<Matcher>)) {
    let children: Vec<&mut Box<Expr>> = match expression {
        Expr::VectorSelector(vs) | Expr::MatrixSelector(MatrixSelector { vs, .. }) => {
            return change(&mut vs.matchers.matchers);
        }
        Expr::Aggregate(aggregate) => {
            aggregate.param.iter_mut().chain([&mut aggregate.expr]).collect()
        }
        Expr::Unary(unary) => vec![&mut unary.expr],
        Expr::Binary(binary) => vec![&mut binary.lhs, &mut binary.rhs],
        Expr::Paren(paren) => vec![&mut paren.expr],
        Expr::Subquery(subquery) => vec![&mut subquery.expr],
        Expr::Call(call) => call.args.args.iter_mut().collect(),
        Expr::NumberLiteral(_) | Expr::StringLiteral(_) | Expr::Extension(_) => Vec::new(),
    };
    for child in children {
        for_each_selector(child, change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Labels;
    use crate::promql::Plan;

    #[test]
    fn no_selector_of_the_result_matches_another_value() {
        for query in [
            r#"topk(scalar(x), rate(x{p="other"}[5m] offset 1h)) or -(max_over_time(x[1h:1m]))"#,
            r#"{__name__=~"x|\\}",p!="a\"} or x{p=\""} @ 10 # comment"#,
            r#"label_replace(x, "p", "own", "p", `.*\"`)"#,
        ] {
            for values in [&["own".to_owned()][..], &[]] {
                let plan = Plan::instant(&restrict(query, "p", values).unwrap(), 0).unwrap();
                assert!(!plan.selections().is_empty());
                for (selection, value) in
                    plan.selections().iter().flat_map(|it| [(it, "other"), (it, "")])
                {
                    let labels = Labels::new([("__name__", "x"), ("p", value)]);
                    assert!(!selection.matches(&labels).unwrap(), "{query}: {selection:?}");
                }
            }
        }
        assert_eq!(restrict("x", "p", &["own".to_owned()]).unwrap(), r#"x{p=~"own"}"#);
    }
}
