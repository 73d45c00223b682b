//! The start of a store under a hosted coordinator (C7, C8).

use proto::metapb;
use proto::pdpb::ErrorType;

use super::*;

const IDENT: StoreIdent =
    StoreIdent { cluster: ClusterId(7), store: StoreId(4), instance: InstanceId(9), kind: ClusterKind::Raw };

fn join(records: JoinRecords) -> Join {
    Join::new(records, IDENT.cluster, IDENT.instance, metapb::Store::default(), observe::discard_logger())
}

#[test]
fn a_store_with_a_membership_list_opens_without_a_call() {
    for intent in [None, Some(IDENT)] {
        let mut join =
            join(JoinRecords { bootstrapped: Some(IDENT), intent, first_region: None, has_membership_list: true });
        if intent.is_some() {
            assert!(matches!(join.step(Ok(Answer::Done)), Ok(JoinOutput::Write(JoinWrite::ForgetIntent))));
        }
        let Ok(JoinOutput::Joined(membership)) = join.step(Ok(Answer::Done)) else { panic!("it has not joined") };
        assert_eq!(membership.unregistered.map(|store| store.id), Some(4));
    }
}

#[test]
fn only_a_patient_store_waits_for_a_leader_and_for_its_address() {
    let records = JoinRecords { intent: Some(IDENT), ..JoinRecords::default() };
    let registers =
        |join: &mut Join| matches!(join.step(Ok(Answer::Done)), Ok(JoinOutput::Call(Call::PutStore { .. })));
    let mut patient = join(records.clone()).patiently();
    for kind in [CallErrorKind::Unreachable, CallErrorKind::Refused(ErrorType::DuplicatedEntry)] {
        let mut impatient = join(records.clone());
        assert!(registers(&mut impatient) && registers(&mut patient));
        assert!(impatient.step(Err(CallError::new(kind, "not now"))).is_err());
        assert!(matches!(patient.step(Err(CallError::new(kind, "not now"))), Ok(JoinOutput::Pause(_))));
        assert!(patient.waits_for().unwrap().ends_with("not now"));
    }
    assert!(registers(&mut patient));
    assert!(patient.step(Err(CallError::new(CallErrorKind::Refused(ErrorType::StoreTombstone), "never"))).is_err());
}
