//! Lists what a connector will create in its database, and removes it again.

use ottla_connect::{Error, Result};

use super::publication::Publication;
use super::settings::Settings;
use super::slot::Slot;

pub(super) async fn planned(settings: &Settings) -> Result<Vec<String>> {
    let mut db = settings.connect(&[]).await?;
    let publication = Publication::find(&mut db, settings).await?;
    let mut planned = Vec::new();
    if Slot::find(&mut db, &settings.slot).await?.is_none() {
        planned.push(format!("the replication slot {}", settings.slot));
    }
    if !publication.exists {
        planned.extend(publication.objects(&mut db, settings).await?);
    }
    db.close().await;
    Ok(planned)
}

pub(super) async fn remove(settings: &Settings, has_offsets: bool) -> Result<Vec<String>> {
    let name = &settings.slot;
    let mut db = settings.connect(&[]).await?;
    let publication = Publication::find(&mut db, settings).await?;
    let has_publications = publication.exists && publication.is_managed;
    let slot = Slot::find_idle(&mut db, name).await?.filter(|it| it.is_suitable);
    let is_foreign = |slot: &Slot| slot.is_active || !(has_offsets || has_publications);
    if publication.other_owner.is_some() || slot.as_ref().is_some_and(is_foreign) {
        let message = format!("the slot {name} may be another connector's, so nothing was removed");
        return Err(Error::fatal(message));
    }
    let mut removed = Vec::new();
    if slot.is_some() {
        Slot::remove(&mut db, name).await?;
        removed.push(format!("the replication slot {name}"));
    }
    if has_publications {
        removed.extend(publication.objects(&mut db, settings).await?);
        publication.remove(&mut db).await?;
    }
    db.close().await;
    Ok(removed)
}
