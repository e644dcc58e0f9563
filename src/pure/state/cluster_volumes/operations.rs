//! The state machine of a cluster volume: which CSI calls are due, where they go, and how their results change the record.
//!
//! The record names every call before it is made, and changes only after the call has succeeded. So a new leader repeats
//! what the previous one may have left unfinished, which the CSI specification allows for every call.

use swarm_domain::cluster_volume::csi::{
    AttachmentCall, CreateVolumeCall, CsiCall, CsiError, CsiErrorKind, CsiRequest, CsiResponse,
    CsiSecrets, ValidateVolumeCall,
};
use swarm_domain::cluster_volume::{
    AttachmentState, ClusterVolume, ClusterVolumeOperation as Operation, ClusterVolumeStatus,
    OperationFailure, VolumeAttachment, name_in_storage,
};
use swarm_domain::node::Reachability;
use swarm_domain::{Labels, NodeId};

use crate::{Change, ObjectKey, Precondition, State};

impl State {
    /// Returns the operations that a volume is waiting for. They do not depend on each other.
    pub fn due_operations(&self, volume: &ClusterVolume) -> Vec<Operation> {
        let ClusterVolumeStatus { provisioned, attachments, snapshots, removing, .. } =
            &volume.status;
        if provisioned.is_none() {
            // Even a volume that is being removed: an earlier call may have created it, and only this one tells its ID.
            return vec![Operation::Create];
        }
        if *removing && attachments.is_empty() {
            return vec![Operation::Delete];
        }
        let on_nodes = attachments.iter().filter_map(|(id, it)| self.due_on_node(volume, *id, it));
        let of_snapshots = snapshots.iter().filter_map(|(name, it)| match &it.provisioned {
            Some(_) if it.removing => Some(Operation::DeleteSnapshot(name.clone())),
            Some(taken) if taken.is_ready => None,
            Some(_) | None => Some(Operation::CreateSnapshot(name.clone())),
        });
        on_nodes.chain(of_snapshots).collect()
    }

    fn due_on_node(
        &self,
        volume: &ClusterVolume,
        id: NodeId,
        attachment: &VolumeAttachment,
    ) -> Option<Operation> {
        let generation = attachment.generation;
        let node = self.node(id).filter(|it| it.status.reachability == Reachability::Reachable);
        match attachment.state {
            AttachmentState::PendingPublish => Some(Operation::Attach(id, generation)),
            AttachmentState::Published => {
                // The node's own report counts, because its mounts do not survive a reboot.
                let mounted = &node?.description.as_ref()?.mounted_cluster_volumes;
                (mounted.get(&volume.id) != Some(&generation))
                    .then_some(Operation::Mount(id, generation))
            }
            AttachmentState::PendingNodeUnpublish => {
                node.map(|_| Operation::Unmount(id, generation))
            }
            AttachmentState::PendingControllerUnpublish => Some(Operation::Detach(id, generation)),
        }
    }

    /// Returns the request that carries out a due operation, and the node whose plugin gets it.
    pub fn csi_request(
        &self,
        volume: &ClusterVolume,
        operation: &Operation,
    ) -> Result<(NodeId, CsiRequest), CsiError> {
        let outdated = || CsiError::indeterminate("the volume has changed");
        let call = self.csi_call(volume, operation).ok_or_else(outdated)??;
        let node = match operation {
            Operation::Mount(node, _) | Operation::Unmount(node, _) => *node,
            _ => self.controller_node(volume)?,
        };
        let (plugin, secrets) = (volume.spec.driver.clone(), self.csi_secrets(volume)?);
        Ok((node, CsiRequest { plugin, volume: volume.id, secrets, call }))
    }

    /// Returns the request that validates a volume before it is adopted, and the node whose plugin gets it.
    pub fn csi_validation_request(
        &self,
        volume: &ClusterVolume,
    ) -> Result<(NodeId, CsiRequest), CsiError> {
        let call = CsiCall::Validate(ValidateVolumeCall {
            volume: volume.status.provisioned.clone().unwrap_or_default(),
            access_mode: volume.spec.options.access_mode.clone(),
        });
        let (plugin, secrets) = (volume.spec.driver.clone(), self.csi_secrets(volume)?);
        Ok((self.controller_node(volume)?, CsiRequest { plugin, volume: volume.id, secrets, call }))
    }

    /// Returns the call for an operation; `None` if the volume lacks the attachment or snapshot that the operation names.
    fn csi_call(
        &self,
        volume: &ClusterVolume,
        operation: &Operation,
    ) -> Option<Result<CsiCall, CsiError>> {
        let status = &volume.status;
        let volume_id = || Some(status.provisioned.as_ref()?.volume_id.clone());
        let on = |node: &NodeId| {
            let attachment = status.attachments.get(node)?;
            Some(AttachmentCall {
                volume: status.provisioned.clone()?,
                access_mode: volume.spec.options.access_mode.clone(),
                node_id: attachment.csi_node_id.clone(),
                generation: attachment.generation,
                writable_group: volume.spec.writable_group,
                publish_context: attachment.publish_context.clone(),
            })
        };
        Some(Ok(match operation {
            Operation::Create => return Some(self.create_call(volume).map(CsiCall::Create)),
            Operation::Attach(node, _) => CsiCall::Attach(on(node)?),
            Operation::Mount(node, _) => CsiCall::Mount(on(node)?),
            Operation::Unmount(node, _) => CsiCall::Unmount(on(node)?),
            Operation::Detach(node, _) => CsiCall::Detach(on(node)?),
            Operation::CreateSnapshot(name) => CsiCall::CreateSnapshot {
                volume_id: volume_id()?,
                name: format!(
                    "{}-{}",
                    name_in_storage(volume.id),
                    status.snapshots.get(name)?.created_at.0
                ),
            },
            Operation::DeleteSnapshot(name) => {
                let snapshot = status.snapshots.get(name)?.provisioned.as_ref()?;
                CsiCall::DeleteSnapshot(snapshot.snapshot_id.clone())
            }
            Operation::Delete => CsiCall::Delete(volume_id()?),
        }))
    }

    fn create_call(&self, volume: &ClusterVolume) -> Result<CreateVolumeCall, CsiError> {
        let spec = &volume.spec;
        let snapshot_id = spec.from_snapshot.as_ref().map(|reference| {
            let taken = self.volume_snapshot(reference).and_then(|it| it.1.provisioned.as_ref());
            taken.map(|it| it.snapshot_id.clone()).ok_or_else(|| {
                CsiError::new(
                    CsiErrorKind::Invalid,
                    format!("the snapshot {reference} no longer exists"),
                )
            })
        });
        Ok(CreateVolumeCall {
            name: name_in_storage(volume.id),
            parameters: spec.driver_opts.clone(),
            access_mode: spec.options.access_mode.clone(),
            capacity: spec.options.capacity_range,
            topology: spec.options.accessibility_requirements.clone(),
            default_topology: volume.status.default_topology.clone(),
            snapshot_id: snapshot_id.transpose()?,
        })
    }

    fn csi_secrets(&self, volume: &ClusterVolume) -> Result<CsiSecrets, CsiError> {
        let mut contents = Labels::new();
        for it in &volume.spec.options.secrets {
            let secret = self.secrets_named(&it.secret);
            let text =
                secret.and_then(|it| str::from_utf8(it.data.expose()).ok()).ok_or_else(|| {
                    CsiError::indeterminate(format!(
                        "the secret {} is missing or is not text",
                        it.secret
                    ))
                })?;
            contents.insert(it.key.clone(), text.to_owned());
        }
        Ok(CsiSecrets(contents))
    }

    /// Returns the change that records the result of an operation; `None` if the record is up to date.
    pub fn record_csi_result(
        &self,
        volume: &ClusterVolume,
        operation: &Operation,
        result: &Result<CsiResponse, CsiError>,
    ) -> Option<Change> {
        let due = self.due_operations(volume);
        let mut next = volume.clone();
        next.status.failures.retain(|it| it.operation != *operation && due.contains(&it.operation));
        // Some plugins report every refusal as an internal error. To go on asking would create, at some later time, what
        // the user has removed. CSI lets the caller give up, at the risk that an earlier call has left something behind.
        let is_refusal = |error: &CsiError| {
            error.is_definite() || error.is_plugin_failure && volume.failure(operation).is_some()
        };
        let is_gone = match (operation, result) {
            _ if !due.contains(operation) => false,
            (Operation::Delete, Ok(_)) => true,
            (Operation::Create, Err(error)) if is_refusal(error) && volume.status.removing => true,
            (Operation::CreateSnapshot(name), Err(error))
                if is_refusal(error) && volume.status.snapshots.get(name)?.removing =>
            {
                next.status.snapshots.remove(name);
                false
            }
            (_, Ok(response)) => {
                advance(&mut next.status, operation, response);
                false
            }
            (_, Err(error)) => {
                let failures = &mut next.status.failures;
                let error = CsiError::new(error.kind, &error.message);
                failures.push(OperationFailure { operation: operation.clone(), error });
                failures.sort_by(|a, b| a.operation.cmp(&b.operation));
                false
            }
        };
        if is_gone {
            let expect = Precondition::At(volume.meta.revision);
            return Some(Change::Delete { key: ObjectKey::ClusterVolume(volume.id), expect });
        }
        (next != *volume).then(|| Change::update_cluster_volume(next))
    }
}

/// Changes the status of a volume after a due operation has succeeded.
fn advance(status: &mut ClusterVolumeStatus, operation: &Operation, response: &CsiResponse) {
    match (operation, response) {
        (Operation::Create, CsiResponse::Created(it)) => {
            (status.provisioned, status.default_topology) = (Some(it.clone()), None);
        }
        (Operation::Attach(node, _), CsiResponse::Attached(context)) => {
            status.attachments.entry(*node).and_modify(|it| {
                (it.state, it.publish_context) = (AttachmentState::Published, context.clone());
            });
        }
        (Operation::Unmount(node, _), _) => {
            let attachment = status.attachments.entry(*node);
            attachment.and_modify(|it| it.state = AttachmentState::PendingControllerUnpublish);
        }
        (Operation::Detach(node, _), _) => drop(status.attachments.remove(node)),
        (Operation::CreateSnapshot(name), CsiResponse::Snapshot(taken)) => {
            let snapshot = status.snapshots.entry(name.clone());
            snapshot.and_modify(|it| it.provisioned = Some(taken.clone()));
        }
        (Operation::DeleteSnapshot(name), _) => drop(status.snapshots.remove(name)),
        // The node reports a mount itself, and a deleted volume has no status.
        _ => {}
    }
}
