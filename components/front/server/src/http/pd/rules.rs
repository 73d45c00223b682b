//! Rules for ranges of keys over HTTP (B8).

use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection};
use axum::extract::{Path, State};
use metadata::contract::kind::border;
use metadata::{Change, View};
use overview::answers::HexBytes;
use overview::balance::{self, Constraint, Op};
use placement::{LabelConstraint, LabelOp, Rule};
use serde::Deserialize;
use serde_json::json;
use services::pd::bridge::Bridge;
use types::{ClusterKind, KeyRange};

use super::{Answer, done};

/// The largest body with rules: the most rules of the largest size fit, with their keys in hex.
pub(super) const MAX_BODY_BYTES: usize = 4 << 20;

/// A rule in a request. An unknown field is refused: a misspelt constraint would place replicas on any store.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RuleBody {
    id: String,
    #[serde(default)]
    start_key: HexBytes,
    #[serde(default)]
    end_key: HexBytes,
    replicas: usize,
    #[serde(default)]
    label_constraints: Vec<Constraint>,
    #[serde(default)]
    leader_constraints: Vec<Constraint>,
}

pub(super) async fn list(State(bridge): State<Bridge>) -> Answer {
    Ok(Json(json!(bridge.query(|view| Ok(all(&view))).await?)))
}

pub(super) async fn set(State(bridge): State<Bridge>, body: Result<Json<Vec<RuleBody>>, JsonRejection>) -> Answer {
    let bodies = body?.0;
    let kind = bridge.kind().await?;
    let rules = bodies.into_iter().map(|body| rule(kind, body)).collect();
    bridge.ask(|reply| Change::SetRules { rules, reply }).await?;
    Ok(done("The rules are set."))
}

pub(super) async fn remove(State(bridge): State<Bridge>, id: Result<Path<String>, PathRejection>) -> Answer {
    let id = id?.0;
    bridge.ask(|reply| Change::RemoveRule { id, reply }).await?;
    Ok(done("The rule is removed."))
}

/// All rules, by key.
pub(super) fn all(view: &View<'_>) -> Vec<balance::Rule> {
    let mut rules: Vec<balance::Rule> = view.placement().rules().iter().map(shown).collect();
    rules.sort_by(|one, other| one.start_key.0.cmp(&other.start_key.0));
    rules
}

fn rule(kind: ClusterKind, body: RuleBody) -> Rule {
    let constraint = |Constraint { key, op, values }| {
        let op = match op {
            Op::In => LabelOp::In,
            Op::NotIn => LabelOp::NotIn,
            Op::Exists => LabelOp::Exists,
            Op::NotExists => LabelOp::NotExists,
        };
        LabelConstraint { key, op, values }
    };
    Rule {
        id: body.id,
        range: KeyRange::new(border(kind, body.start_key.0), border(kind, body.end_key.0)),
        replicas: body.replicas,
        constraints: body.label_constraints.into_iter().map(constraint).collect(),
        leader_constraints: body.leader_constraints.into_iter().map(constraint).collect(),
    }
}

fn shown(rule: &Rule) -> balance::Rule {
    let constraint = |constraint: &LabelConstraint| {
        let op = match constraint.op {
            LabelOp::In => Op::In,
            LabelOp::NotIn => Op::NotIn,
            LabelOp::Exists => Op::Exists,
            LabelOp::NotExists => Op::NotExists,
        };
        Constraint { key: constraint.key.clone(), op, values: constraint.values.clone() }
    };
    balance::Rule {
        id: rule.id.clone(),
        start_key: HexBytes(rule.range.start.clone()),
        end_key: HexBytes(rule.range.end.clone()),
        replicas: rule.replicas,
        label_constraints: rule.constraints.iter().map(constraint).collect(),
        leader_constraints: rule.leader_constraints.iter().map(constraint).collect(),
    }
}
