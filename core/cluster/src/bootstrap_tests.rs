//! Tests of the bootstrap decisions.

use super::*;

const FIRST: Role<'static> = Role::Unlisted(Location::Local);
const HOUR_MS: u64 = 3_600_000;

fn peers<const N: usize>(answers: [Answer; N]) -> Vec<Peer> {
    let peer = |(id, answer)| Peer { id: Some(id), address: format!("host{id}:9093"), answer };
    (2..).zip(answers).map(peer).collect()
}

fn silent() -> Answer {
    Answer::Silent("connection refused".to_owned())
}

fn forming(id: &str) -> Answer {
    Answer::Forming(id.to_owned())
}

fn listed(earlier: usize) -> ListedVoter<'static> {
    ListedVoter { earlier, id_prefix: "list-" }
}

#[test]
fn every_role_joins_an_existing_cluster() {
    let peers = peers([silent(), Answer::Formed("old".to_owned())]);
    for role in [Role::Broker, Role::Listed(listed(0)), FIRST, Role::Unlisted(Location::Shared)] {
        assert_eq!(discover(0, role, &peers), Discovery::Join("old".to_owned()));
    }
}

#[test]
fn the_first_address_forms_only_when_all_others_are_known_to_be_empty() {
    let joins = || Answer::Empty(Candidacy::Joins);
    assert_eq!(discover(0, FIRST, &[]), Discovery::Form);
    assert_eq!(discover(0, FIRST, &peers([joins(), joins()])), Discovery::Form);
    for other in [silent(), Answer::Empty(Candidacy::Undecided), forming("other")] {
        let decision = discover(HOUR_MS, FIRST, &peers([joins(), other]));
        assert!(matches!(decision, Discovery::Wait(_)), "{decision:?}");
    }
    let waits = Discovery::Wait("waiting for controllers 2 and 3".to_owned());
    assert_eq!(discover(HOUR_MS, FIRST, &peers([silent(), silent()])), waits);
}

#[test]
fn no_other_address_forms_a_cluster() {
    for location in [Location::Remote, Location::Unresolved, Location::Shared] {
        for peers in [Vec::new(), peers([Answer::Empty(Candidacy::Joins)])] {
            let decision = discover(HOUR_MS, Role::Unlisted(location), &peers);
            let is_refused = matches!(decision, Discovery::Refuse(_));
            assert!(is_refused || matches!(decision, Discovery::Wait(_)), "{decision:?}");
            assert_eq!(is_refused, location == Location::Shared);
        }
    }
}

#[test]
fn two_nodes_that_list_themselves_first_both_refuse() {
    let decision = discover(0, FIRST, &peers([Answer::Empty(FIRST.candidacy())]));
    assert!(matches!(&decision, Discovery::Refuse(why) if why.contains("host2:9093")));
}

#[test]
fn a_listed_voter_adopts_only_ids_of_its_own_list() {
    let role = Role::Listed(listed(1));
    let found = peers([forming("other-a"), forming("list-b")]);
    assert_eq!(discover(0, role, &found), Discovery::Adopt("list-b".to_owned()));
    let none = peers([forming("other-a"), silent()]);
    assert!(matches!(discover(FIRST_VOTER_DELAY_MS, role, &none), Discovery::Wait(_)));
    assert_eq!(discover(LATER_VOTER_DELAY_MS, role, &none), Discovery::Form);
}

#[test]
fn listed_voters_form_when_all_have_the_id_of_the_first() {
    let waits = |whom: &str, is_superseded| Formation::Wait {
        reason: format!("waiting for controller {whom}"),
        is_superseded,
    };
    let decide =
        |earlier, third| confirm("list-a", listed(earlier), &peers([forming("list-a"), third]));
    assert_eq!(decide(0, forming("list-a")), Formation::Form);
    assert_eq!(decide(0, silent()), waits("3", false));
    assert_eq!(decide(0, forming("list-b")), waits("3", false));
    assert_eq!(decide(0, Answer::Formed("list-a".to_owned())), Formation::Follow);
    assert_eq!(decide(0, Answer::Formed("single".to_owned())), waits("3", true));
    assert_eq!(confirm("list-b", listed(1), &peers([forming("list-a")])), waits("2", true));
}
