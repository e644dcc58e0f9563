//! Single cases of pushing, using and removing cluster images, on the simulated cluster.

use std::sync::Arc;

use swarm_app::{Caller, ErrorKind};
use swarm_domain::TaskState;
use swarm_domain::access::{AccessRole, Account, RoleGrant, STACK};
use swarm_domain::stack::DeploySource;
use swarm_state::{Change, ObjectKey, Precondition};

use super::*;

fn account(role: AccessRole, stack: &str) -> ChangeOrigin {
    let mut account = Account { name: "ci".to_owned(), ..Account::default() };
    account.grant(RoleGrant { stack: Some(stack.to_owned()), ..RoleGrant::of(role) }).unwrap();
    ChangeOrigin { caller: Caller::Account(Arc::new(account)), ..ChangeOrigin::default() }
}

#[tokio::test(start_paused = true)]
async fn only_missing_blobs_are_uploaded_and_a_new_push_repairs_a_lost_image() {
    let (operator, root) = (Operator::new(0).await, &ChangeOrigin::daemon());
    let (first, second) = (TestImage::new(&["base", "1"]), TestImage::new(&["base", "2"]));
    assert_eq!(operator.upload(root, "shop/web", &first).await, Ok(3));
    assert_eq!(
        operator.upload(root, "shop/web", &first).await,
        Ok(0),
        "the first push broke before its commit"
    );
    assert_eq!(operator.commit(root, "shop/web:1", &first).await.unwrap().holders.len(), 2);
    operator.wait_minutes(0).await;
    // The next manager has no blobs, and must take them from the others.
    operator.cluster.switch_off(0);
    operator.wait_minutes(0).await;
    operator.wipe_blobs(1);
    assert_eq!(operator.upload(root, "shop/api", &second).await, Ok(2));
    assert_eq!(operator.commit(root, "shop/api", &second).await.unwrap().holders.len(), 2);
    operator.wait_minutes(0).await;
    (1..HOSTS).for_each(|host| operator.wipe_blobs(host));
    assert_eq!(operator.upload(root, "shop/web", &first).await, Ok(3));
    operator.commit(root, "shop/web:1", &first).await.unwrap();
    assert_eq!(operator.stored_blobs(2), first.content.blobs());
}

#[tokio::test(start_paused = true)]
async fn a_push_needs_a_second_node_unless_there_is_none() {
    let (operator, image) = (Operator::new(0).await, TestImage::new(&["base"]));
    operator.cluster.world().hosts[1].blob_store.is_full = true;
    assert_eq!(operator.push("a", &image).await.unwrap().holders, [host_id(0), host_id(2)].into());
    operator.cluster.switch_off(2);
    operator.wait_minutes(0).await;
    let error = operator.push("b", &image).await.unwrap_err();
    assert!(error.kind == ErrorKind::NoSpace && error.message.contains("node n2"), "{error}");
    assert_eq!(operator.cluster.view().cluster_images.len(), 1);
    operator.label_image_store(1, "false").await.unwrap();
    assert_eq!(operator.push("b", &image).await.unwrap().holders, [host_id(0)].into());
}

#[tokio::test(start_paused = true)]
async fn a_deployer_reaches_no_image_or_layer_of_another_stack() {
    let (operator, secret) = (Operator::new(0).await, TestImage::new(&["secret"]));
    let (app, blog) = (&operator.cluster.app(), &account(AccessRole::Deployer, "blog"));
    operator.push("shop/web:1", &secret).await.unwrap();
    operator.push("shared:1", &TestImage::new(&["shared"])).await.unwrap();
    for (by, name) in
        [(blog, "shop/web"), (blog, "shared"), (&account(AccessRole::Viewer, "blog"), "blog/web")]
    {
        assert_eq!(
            operator.upload(by, name, &secret).await.unwrap_err().kind,
            ErrorKind::Forbidden,
            "{name}"
        );
    }
    let removal = cluster_images::remove(app, blog, &reference("shop/web:1")).await;
    assert_eq!(removal.unwrap_err().kind, ErrorKind::Forbidden);
    assert_eq!(cluster_images::list(&operator.cluster.view(), &blog.caller).len(), 1);
    let error = operator.commit(blog, "blog/web", &secret).await.unwrap_err();
    assert!(error.message.contains("has not been uploaded"), "{error}");
    let disguised = TestImage::with_config(&["own"], &["secret"], "amd64");
    operator.upload(blog, "blog/web", &disguised).await.unwrap();
    let error = operator.commit(blog, "blog/web", &disguised).await.unwrap_err();
    assert!(error.message.contains("lists other layers"), "{error}");
    // The disguised image had the same config, so only the layer is missing.
    assert_eq!(operator.upload(blog, "blog/web", &secret).await, Ok(1));
    operator.commit(blog, "blog/web:1", &secret).await.unwrap();
    for (number, (name, is_allowed)) in
        [("shop/web:1", false), ("shared:1", true), ("blog/web:1", true)].into_iter().enumerate()
    {
        let mut spec = service_spec(&format!("blog_{number}"), &reference(name));
        spec.labels.insert(STACK.to_owned(), "blog".to_owned());
        let created =
            services::create(app, blog, &services::draft(app, blog).await.unwrap(), spec).await;
        assert_eq!(
            created.map(drop).map_err(|it| it.kind),
            if is_allowed { Ok(()) } else { Err(ErrorKind::Forbidden) }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_needs_a_known_image_and_a_node_of_its_platform() {
    let operator = Operator::new(0).await;
    for name in ["web:1".to_owned(), format!("web@{}", ContentDigest::of(b""))] {
        let error = operator.put(service_spec("web", &reference(&name))).await.unwrap_err();
        assert!(
            error.message.contains("push the image with `swarm image push IMAGE web:"),
            "{error}"
        );
    }
    operator.push("web:1", &TestImage::with_config(&["base"], &["base"], "arm64")).await.unwrap();
    operator.put(service_spec("web", &reference("web:1"))).await.unwrap();
    operator.wait_minutes(0).await;
    let view = operator.cluster.view();
    let status = &view.tasks.values().next().unwrap().status;
    assert!(
        status.state == TaskState::Pending
            && status.error.contains("unsupported platform on 3 nodes"),
        "{status:?}"
    );
    let removal = cluster_images::remove(
        &operator.cluster.app(),
        &ChangeOrigin::daemon(),
        &reference("web:1"),
    )
    .await;
    assert!(removal.unwrap_err().message.contains("is in use by web"));
}

#[tokio::test(start_paused = true)]
async fn an_unused_image_is_swept_also_from_a_host_that_was_down() {
    let operator = Operator::new(0).await;
    operator.wait_minutes(5).await;
    assert_eq!(
        operator.cluster.world().hosts[0].blob_store.requests,
        0,
        "the cluster has no images"
    );
    let (unused, tagged) = (TestImage::new(&["base", "1"]), TestImage::new(&["base", "2"]));
    operator.push("web:1", &unused).await.unwrap();
    operator.push("web:1", &tagged).await.unwrap();
    operator.wait_minutes(55).await;
    assert_eq!(operator.cluster.view().cluster_images.len(), 2);
    operator.cluster.switch_off(2);
    operator.wait_minutes(30).await;
    assert_eq!(operator.stored_blobs(1), tagged.content.blobs());
    operator.cluster.switch_on(2);
    operator.wait_minutes(2).await;
    assert_eq!(operator.stored_blobs(2), tagged.content.blobs());
}

#[tokio::test(start_paused = true)]
async fn the_blobs_of_newer_images_outlive_the_restore_of_an_older_backup_by_a_day() {
    let operator = Operator::new(0).await;
    let (older, newer) = (TestImage::new(&["1"]), TestImage::new(&["2"]));
    operator.push("web:1", &older).await.unwrap();
    let key = ObjectKey::ClusterImage(operator.push("web:2", &newer).await.unwrap().id());
    operator.wait_minutes(70).await;
    let (app, forget) = (operator.cluster.app(), Change::Delete { key, expect: Precondition::Any });
    app.propose(&app.store().unwrap(), &ChangeOrigin::daemon(), vec![forget]).await.unwrap();
    operator.cluster.elect();
    operator.wait_minutes(23 * 60).await;
    assert!(operator.stored_blobs(1).is_superset(&newer.content.blobs()));
    operator.wait_minutes(65).await;
    assert_eq!(operator.stored_blobs(1), older.content.blobs());
}

#[tokio::test(start_paused = true)]
async fn the_image_of_a_recorded_deployment_outlives_its_service() {
    let operator = Operator::new(0).await;
    let image = operator.push("shop/web", &TestImage::new(&["1"])).await.unwrap().reference();
    let mut spec = service_spec("shop_web", &image);
    spec.labels.insert(STACK.to_owned(), "shop".to_owned());
    let number = operator.begin_deploy(DeploySource::CommandLine).await.unwrap();
    operator.detach(number, operator.put(spec).await).await.unwrap();
    let (app, root) = (&operator.cluster.app(), &ChangeOrigin::daemon());
    services::remove(app, root, "shop_web").await.unwrap();
    operator.wait_minutes(70).await;
    let error = cluster_images::remove(app, root, &image).await.unwrap_err();
    assert!(error.message.contains("in use by history of stack shop"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_holder_whose_disk_is_broken_is_given_up_until_it_works_again() {
    let operator = Operator::new(0).await;
    operator.push("web:1", &TestImage::new(&["1"])).await.unwrap();
    let holders_after = async |minutes| {
        operator.wait_minutes(minutes).await;
        operator.cluster.view().cluster_images.values().next().unwrap().holders.len()
    };
    assert_eq!(holders_after(1).await, 3);
    operator.cluster.world().hosts[2].blob_store.is_broken = true;
    assert_eq!((holders_after(5).await, holders_after(8).await), (3, 2));
    operator.cluster.world().hosts[2].blob_store.is_broken = false;
    assert_eq!(holders_after(3).await, 3);
}
