//! SCRAM users, ACLs, and the caller's own rights.

use actix_web::web::{Json, Path, Query};
use ottla_inspect::acls;
use ottla_inspect::views::{AclEntry, AclList, AddedUser, DeletedUser, User, UserSetup};
use ottla_metadata::acl::Acl;
use ottla_wire::base::Principal;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{Done, Ignore, Reply, done, viewer};
use crate::{Access, Body, Caller, Operation, Resource, Route};

const EXAMPLE: &str = r#"{"acls":[{"principal":"User:billing","host":"*","permission":"Allow",
    "operation":"Read","resource_type":"Topic","pattern_type":"Literal",
    "resource_name":"orders"}]}"#;

pub(super) fn routes() -> Vec<Route> {
    use Access::Cluster;
    use Operation::{Alter, Describe};
    vec![
        Route::get(
            "/api/rights",
            Access::Filtered("its own rights"),
            "Lists the changes that the caller may make",
            rights,
        )
        .query::<Resources>()
        .returns::<Rights>(),
        Route::get("/api/users", Cluster(Describe), "Lists SCRAM users", users)
            .returns_list::<User>(),
        Route::post("/api/users", Cluster(Alter), "Creates a user", create_user).body::<NewUser>(),
        Route::post(
            "/api/users/{user}",
            Cluster(Alter),
            "Creates a user with rights, a random password and client files",
            add_user,
        )
        .query::<Ignore>()
        .body::<UserSetup>()
        .returns::<AddedUser>()
        .example(r#"{"rights":{"produce":["orders"]},"listener":"SASL_SSL://localhost:9092"}"#),
        Route::put(
            "/api/users/{user}",
            Cluster(Alter),
            "Gives a user a new random password and client files",
            renew_user,
        )
        .body::<UserSetup>()
        .returns::<AddedUser>()
        .example(r#"{"listener":"SASL_SSL://localhost:9092"}"#),
        Route::patch("/api/users/{user}", Cluster(Alter), "Changes a password", change_password)
            .body::<NewPassword>(),
        Route::delete(
            "/api/users/{user}",
            Cluster(Alter),
            "Deletes a user and its grants",
            delete_user,
        )
        .query::<Ignore>()
        .returns::<DeletedUser>(),
        Route::get("/api/acls", Cluster(Describe), "Lists ACLs", list).returns::<AclList>(),
        Route::post("/api/acls", Cluster(Alter), "Adds ACLs", add)
            .query::<Ignore>()
            .body::<Acls>()
            .example(EXAMPLE),
        Route::post("/api/acls/delete", Cluster(Alter), "Removes exactly these ACLs", remove)
            .query::<Ignore>()
            .body::<Acls>()
            .example(EXAMPLE),
    ]
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewUser {
    name: String,
    password: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewPassword {
    password: String,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Acls {
    acls: Vec<AclEntry>,
}

impl Acls {
    fn parse(self) -> Result<Vec<Acl>, ottla_inspect::Error> {
        self.acls.into_iter().map(Acl::try_from).collect()
    }
}

#[derive(Deserialize, IntoParams)]
struct Resources {
    topic: Option<String>,
    group: Option<String>,
}

/// Those of `Read`, `Write`, `Delete`, `Alter` and `AlterConfigs` that the caller is allowed.
#[derive(Serialize, ToSchema)]
struct Rights {
    cluster: Vec<String>,
    topic: Vec<String>,
    group: Vec<String>,
}

async fn rights(caller: Caller, Query(named): Query<Resources>) -> Json<Rights> {
    use Operation::{Alter, AlterConfigs, Delete, Read, Write};
    let allowed = |resource: Option<Resource<'_>>| -> Vec<String> {
        [Read, Write, Delete, Alter, AlterConfigs]
            .into_iter()
            .filter(|operation| resource.is_some_and(|it| caller.may(*operation, it)))
            .map(|operation| operation.to_string())
            .collect()
    };
    Json(Rights {
        cluster: allowed(Some(Resource::CLUSTER)),
        topic: allowed(named.topic.as_deref().map(Resource::topic)),
        group: allowed(named.group.as_deref().map(Resource::group)),
    })
}

async fn users(caller: Caller) -> Reply<Vec<User>> {
    Ok(Json(viewer(caller).await?.users().await?))
}

async fn create_user(caller: Caller, Body(new): Body<NewUser>) -> Done {
    done(viewer(caller).await?.create_user(&new.name, &new.password).await)
}

async fn add_user(
    caller: Caller,
    user: Path<String>,
    query: Query<Ignore>,
    Body(setup): Body<UserSetup>,
) -> Reply<AddedUser> {
    let authority = caller.state.node.authority(&setup.listener);
    Ok(Json(viewer(caller).await?.add_user(&user, &setup, authority, &query.names()).await?))
}

async fn renew_user(
    caller: Caller,
    user: Path<String>,
    Body(setup): Body<UserSetup>,
) -> Reply<AddedUser> {
    let authority = caller.state.node.authority(&setup.listener);
    Ok(Json(viewer(caller).await?.renew_user(&user, &setup, authority).await?))
}

async fn change_password(caller: Caller, user: Path<String>, Body(new): Body<NewPassword>) -> Done {
    done(viewer(caller).await?.change_password(&user, &new.password).await)
}

async fn delete_user(
    caller: Caller,
    user: Path<String>,
    query: Query<Ignore>,
) -> Reply<DeletedUser> {
    if caller.principal().as_str() == Principal::user(&user).as_str() {
        acls::check_own_deletion(&caller.admin().await?, &user, &query.names()).await?;
    }
    Ok(Json(viewer(caller).await?.delete_user(&user).await?))
}

async fn list(caller: Caller) -> Reply<AclList> {
    Ok(Json(viewer(caller).await?.acls().await?))
}

async fn add(caller: Caller, query: Query<Ignore>, Body(body): Body<Acls>) -> Done {
    let new = body.parse()?;
    acls::check_matchable(&new, &query.names())?;
    let admin = caller.admin().await?;
    acls::check_addition(&admin, &new, &query.names()).await?;
    done(acls::create(&admin, &Vec::from_iter(&new)).await)
}

async fn remove(caller: Caller, query: Query<Ignore>, Body(body): Body<Acls>) -> Done {
    let (admin, filters) = (caller.admin().await?, acls::filters(&body.parse()?));
    acls::check_removal(&admin, &filters, &query.names()).await?;
    done(acls::delete(&admin, &filters).await.map(drop))
}
