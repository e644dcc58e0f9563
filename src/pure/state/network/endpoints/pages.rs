//! Tracks the reverse proxy's custom error pages: the configs that service labels or the cluster's settings name.

use std::collections::BTreeSet;

use swarm_domain::route::{ROUTE_PAGE, candidate_names};
use swarm_domain::{Config, ConfigId, ServiceId};

use super::EndpointIndex;
use crate::View;

/// Updates the reverse proxy's custom error pages in the endpoint index for the services that have changed (`touched`).
pub(super) fn update(index: &mut EndpointIndex, before: &View, touched: &BTreeSet<ServiceId>) {
    let view = index.view.clone();
    let mut has_changed = super::proxy_spec(&view) != super::proxy_spec(before)
        || !view.configs.differences(&before.configs).is_empty();
    for id in touched {
        let is_paged = page_of(&view, *id).is_some();
        has_changed |= is_paged || index.with_error_page.contains(id);
        if is_paged {
            index.with_error_page.insert(*id)
        } else {
            index.with_error_page.remove(id)
        };
    }
    if !has_changed {
        return;
    }
    let usual = super::proxy_spec(&view).map(|it| it.page.clone()).filter(|it| !it.is_empty());
    let named = index.with_error_page.iter().filter_map(|id| page_of(&view, *id));
    let named = named.chain(usual.map(|page| (String::new(), page)));
    let found = named.filter_map(|(service, page)| {
        candidate_names(&service, &page).find_map(|name| view.configs_named(&name).map(|it| it.id))
    });
    let found: BTreeSet<ConfigId> = found.collect();
    let former: Vec<ConfigId> = index.pages.iter().map(|(id, _)| *id).collect();
    for id in former.into_iter().chain(found.iter().copied()) {
        let config = view.configs.get(&id).filter(|_| found.contains(&id));
        index.pages.set(id, config.map(|it| Config::clone(it)));
    }
}

fn page_of(view: &View, id: ServiceId) -> Option<(String, String)> {
    let service = view.service(id).filter(|it| !it.removing)?;
    let page = view.current_spec(service)?.labels.get(ROUTE_PAGE)?.trim();
    (!page.is_empty()).then(|| (service.name.clone(), page.to_owned()))
}
