//! Makes cluster images of local files, and pushes them.

use swarm_domain::cluster_image::ImageRepository;

use super::archive;
use super::local_files::UploadListing;
use super::outcome::RelativePathOutcome;
use crate::Client;
use crate::observer::ClientWithOutputObserver;
use crate::push::DirectoryImage;

/// Packs the files of a listing as an image, which is not pushed yet.
pub(super) async fn pack(
    client: &Client,
    repository: ImageRepository,
    listing: UploadListing,
) -> anyhow::Result<DirectoryImage> {
    client.check_cluster_version().await?;
    DirectoryImage::new(client, repository, move |out| archive::write(&listing, out)).await
}

/// Prints what each relative path becomes, and pushes the images of those paths.
pub(in crate::stack) async fn upload(
    session: &mut ClientWithOutputObserver<'_>,
    outcomes: &[RelativePathOutcome],
    images: Vec<DirectoryImage>,
) -> anyhow::Result<()> {
    for outcome in outcomes {
        session.out.note(format_args!("{}", outcome.summary()))?;
        for note in &outcome.notes {
            session.out.note(format_args!("{}: {note}", outcome.path))?;
        }
    }
    for image in images {
        image.push(session).await?;
    }
    Ok(())
}
