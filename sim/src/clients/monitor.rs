//! The monitor of the `administration` workload, which sends the requests of tools and dashboards
//! while topics, groups and leaders change. Each must get a response, and none may cause a panic.

use std::time::Duration;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_share_group_offsets_request as share_offsets;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeGroupsRequest,
    DescribeShareGroupOffsetsRequest, GroupId, ListGroupsRequest, ShareGroupDescribeRequest,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::{ResourceKind, TransactionFilter};
use ottla_client::{Admin, BrokerId, ClientConfig, Route};
use ottla_coordinator::runtime::partition_for;
use ottla_metadata::CONSUMER_OFFSETS;
use ottla_runtime::random;

use super::{Clients, groups, members, one_of, pause, queue, text};
use crate::topics::{OFFSETS_PARTITIONS, TOPIC, partitions};

/// The name of a client, a group and a topic that nobody uses.
const UNUSED: &str = "unused";
/// The last version of DescribeGroups that most clients know.
const OLD_DESCRIBE_GROUPS: i16 = 5;
/// The codes of an ACL's fields, and the one that matches any value in a filter.
const ANY: i8 = 1;
const RESOURCE_TOPIC: i8 = 2;
const PATTERN_LITERAL: i8 = 3;
const OPERATION_READ: i8 = 3;
const PERMISSION_ALLOW: i8 = 3;

impl Clients {
    /// Sends requests at random until the run ends.
    ///
    /// # Errors
    /// The client cannot be started.
    pub(crate) async fn run_monitor(self) -> Result<(), String> {
        let config = ClientConfig { api_timeout: Duration::from_secs(2), ..self.config("monitor") };
        let admin = Admin::start(config).map_err(text)?;
        while !self.done.get() {
            match random() % 4 {
                0 => self.describe_cluster(&admin).await,
                1 => describe_topics(&admin).await,
                2 => self.describe_groups(&admin).await,
                _ => change_rights(&admin).await,
            }
            pause(2_000).await;
        }
        admin.close().await;
        Ok(())
    }

    async fn describe_cluster(&self, admin: &Admin) {
        let broker = one_of(&(1..=i32::from(self.env.topology.brokers)).collect::<Vec<_>>());
        drop(admin.describe_cluster().await);
        drop(admin.describe_quorum().await);
        drop(admin.describe_log_dirs(broker).await);
        drop(admin.describe_configs(ResourceKind::Broker, &[broker.to_string()], true).await);
        drop(admin.list_transactions(&TransactionFilter::default()).await);
        drop(admin.describe_transaction(UNUSED).await);
    }

    /// A broker that coordinates a group with offsets must list it, or respond with an error.
    async fn check_listing(&self, admin: &Admin) {
        let broker = one_of(&(1..=self.env.topology.brokers).collect::<Vec<_>>());
        let led_epoch = || {
            let image = self.env.observer.borrow().running.get(&broker)?.image.load_full();
            let index = partition_for(groups::GROUP, OFFSETS_PARTITIONS);
            let partition = image.partition(CONSUMER_OFFSETS, index)?;
            (partition.leader.0 == i32::from(broker)).then_some(partition.leader_epoch)
        };
        let Some(epoch) = led_epoch() else { return };
        let has_offsets = !self.env.history.borrow().committed().is_empty();
        let route = Route::Broker(BrokerId(broker.into()));
        if let Ok(listed) = admin.ask(route, ListGroupsRequest::default()).await
            && listed.error_code == 0
            && has_offsets
            && led_epoch() == Some(epoch)
            && self.env.observer.borrow().disk_losses.is_empty()
            && listed.groups.iter().all(|group| group.group_id.as_str() != groups::GROUP)
        {
            self.env.add_violation(format!("broker {broker} does not list {}", groups::GROUP));
        }
    }

    async fn describe_groups(&self, admin: &Admin) {
        drop(admin.list_groups().await);
        self.check_listing(admin).await;
        let group = one_of(&[groups::GROUP, members::GROUP, queue::GROUP, UNUSED]);
        let id = GroupId(StrBytes::from(group));
        let route = Route::Coordinator(group.to_owned());
        drop(admin.describe_consumer_groups(&[group.to_owned()]).await);
        let request = DescribeGroupsRequest::default().with_groups(vec![id.clone()]);
        let build = move |_| request.clone();
        drop(admin.request_with(route.clone(), OLD_DESCRIBE_GROUPS, build, |_| 0).await);
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![id.clone()]);
        drop(admin.ask(route.clone(), request).await);
        let offsets =
            share_offsets::DescribeShareGroupOffsetsRequestGroup::default().with_group_id(id);
        let offsets = vec![offsets.with_topics(None)];
        drop(
            admin
                .ask(route, DescribeShareGroupOffsetsRequest::default().with_groups(offsets))
                .await,
        );
        drop(admin.delete_group_offsets(UNUSED, &partitions()).await);
        drop(admin.delete_group(UNUSED).await);
    }
}

async fn describe_topics(admin: &Admin) {
    let names = [TOPIC.to_owned(), "tenant0".to_owned()];
    drop(admin.describe_topics(&names, 2).await);
    drop(admin.describe_configs(ResourceKind::Topic, &names, true).await);
    drop(admin.list_config_resources(ResourceKind::Topic).await);
    drop(admin.all_reassignments().await);
    drop(admin.describe_producers(&partitions()).await);
}

/// Changes the ACLs and quotas of names that nobody uses.
async fn change_rights(admin: &Admin) {
    let acl = AclCreation::default()
        .with_resource_type(RESOURCE_TOPIC)
        .with_resource_name(UNUSED.into())
        .with_resource_pattern_type(PATTERN_LITERAL)
        .with_principal("User:unused".into())
        .with_host("*".into())
        .with_operation(OPERATION_READ)
        .with_permission_type(PERMISSION_ALLOW);
    drop(admin.ask(Route::Any, CreateAclsRequest::default().with_creations(vec![acl])).await);
    let all = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(ANY)
        .with_operation(ANY)
        .with_permission_type(ANY);
    drop(admin.ask(Route::Any, all).await);
    let own = DeleteAclsFilter::default()
        .with_resource_type_filter(RESOURCE_TOPIC)
        .with_resource_name_filter(Some(UNUSED.into()))
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    drop(admin.ask(Route::Any, DeleteAclsRequest::default().with_filters(vec![own])).await);
    let rate = one_of(&[None, Some(1_000.0)]);
    drop(admin.alter_quotas(&[("client-id", Some(UNUSED))], &[("producer_byte_rate", rate)]).await);
    drop(admin.describe_quotas(&[]).await);
    drop(admin.describe_scram(&[]).await);
}
