//! Compares a store with a map under random writes, undos, commits and evictions.

use std::cell::RefCell;
use std::rc::Rc;

use super::*;

type Map = BTreeMap<ByteView, ByteView>;

impl Backend for Rc<RefCell<Map>> {
    fn get(&self, key: &[u8]) -> Result<Option<ByteView>, String> {
        Ok(self.borrow().get(key).cloned())
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Box<dyn Iterator<Item = Result<Pair, String>>> {
        let mut map = self.borrow().clone();
        map.retain(|key, _| (from..to).contains(&&**key));
        Box::new(map.into_iter().map(Ok))
    }
}

fn contents(store: &mut Store, view: View) -> Vec<Pair> {
    store.scan(view, &[keys::ROW], &[keys::ROW + 1], usize::MAX).unwrap()
}

#[test]
fn a_store_and_its_restored_copy_agree_with_a_map() {
    for seed in 0..6 {
        let mut random = fastrand::Rng::with_seed(seed);
        let disk = (seed % 2 == 0).then(Rc::<RefCell<Map>>::default);
        let mut store = Store::open(disk.clone().map(|it| Box::new(it) as _), 100).unwrap();
        let mut copy = Store::in_memory(100);
        let (mut current, mut saved, mut committed) = (Map::new(), Map::new(), Map::new());
        for _ in 0..1_000 {
            let key = [keys::ROW, random.u8(..)];
            match random.u8(..20) {
                0 => {
                    store.undo();
                    current = saved.clone();
                }
                1 => {
                    store.rollback();
                    (current, saved) = (committed.clone(), committed.clone());
                }
                2 | 3 => {
                    store.changes().unwrap().for_each(|it| copy.restore(it.0, it.1).unwrap());
                    store.commit();
                    (committed, saved) = (current.clone(), current.clone());
                    assert_eq!(contents(&mut copy, View::Current), Vec::from_iter(saved.clone()));
                }
                4 | 5 => {
                    let Some(disk) = &disk else { continue };
                    for (key, value) in store.checkpoint() {
                        disk.borrow_mut().remove(&key);
                        disk.borrow_mut().extend(value.map(|value| (key, value)));
                    }
                    store.on_checkpointed(seed == 0 || random.u8(..8) == 0);
                    assert_eq!(*disk.borrow(), committed);
                }
                6 => {
                    store.savepoint();
                    saved = current.clone();
                }
                7..=11 => {
                    let value = vec![random.u8(..); random.usize(..40)];
                    store.put(&key, &value).unwrap();
                    current.insert(key.into(), value.into());
                }
                _ => {
                    store.delete(&key).unwrap();
                    current.remove(&key[..]);
                }
            }
            assert_eq!(store.get(&key).unwrap(), current.get(&key[..]));
            assert_eq!(contents(&mut store, View::Current), Vec::from_iter(current.clone()));
            assert_eq!(contents(&mut store, View::Committed), Vec::from_iter(committed.clone()));
        }
    }
}

#[test]
fn deleted_entries_leave_memory_and_only_stored_ones_leave_a_tombstone() {
    let disk = Rc::new(RefCell::new(Map::from([(b"stored".into(), b"1".into())])));
    let mut store = Store::open(Some(Box::new(disk)), 100).unwrap();
    store.delete(b"stored").unwrap();
    for number in 0..1_000 {
        store.put(&keys::number(number), b"1").unwrap();
        store.commit();
        store.delete(&keys::number(number)).unwrap();
    }
    store.commit();
    assert!(store.entries.len() < 200);
    assert_eq!(store.get(b"stored").unwrap(), None);
    assert_eq!(store.checkpoint(), [(b"stored".into(), None)]);
}
