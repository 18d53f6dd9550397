//! Searches all records for the stacks that use a producer, and reads the locks that could make such a search
//! incomplete. Start with `View::consumers`.

use std::collections::BTreeSet;
use std::rc::Rc;

use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{ExportName, RecordKey, Region};
use cdkd_core::references::deleted::DeletedResources;
use cdkd_core::references::dependents::{self, Dependents};
use cdkd_core::references::scan::{self, Scan};
use cdkd_core::state::lock::Lock;
use cdkd_core::{Error, Result};

use super::View;
use crate::store::catalog::{RegionReferences, StackCatalog};
use crate::system;
use crate::tasks::concurrently;

impl View<'_> {
    /// Searches all records for consumers of a stack, or only of some of its exports (requirements E21, E35).
    pub async fn consumers(&self, producer: &RecordKey, exports: Option<&[ExportName]>) -> Result<Scan> {
        let extracts_by_region = self.extracts_for_scan(producer).await?;
        scan::consumers(producer, exports, extracts_by_region.iter().flat_map(|region| region.iter()))
    }

    /// Searches all records for the stacks that hold one of the resources which a stack removes (requirement E48).
    pub async fn dependents(&self, producer: &RecordKey, deleted: &DeletedResources) -> Result<Dependents> {
        let extracts_by_region = self.extracts_for_scan(producer).await?;
        dependents::find(producer, deleted, extracts_by_region.iter().flat_map(|region| region.iter()))
    }

    /// Returns the locks that other tools, such as the npm tool `cdkd`, may hold. It can also return locks of cdkd's
    /// own runs.
    ///
    /// Such a tool may import a value before it records the import, so only its lock warns of that. Call this before
    /// reading the records. In the other order, the tool could write its record and unlock between the two reads.
    pub async fn locks(&self) -> Result<Vec<(&RecordKey, Result<&Lock, &Error>)>> {
        let catalog = self.catalog().await?;
        let locks = self.locks.get_or_init(|| self.read_unfamiliar_locks(catalog)).await;

        let mut held = Vec::new();
        for (key, lock) in locks {
            match lock {
                Ok(Some(lock)) => held.push((key, Ok(lock))),
                Ok(None) => {}
                Err(error) => held.push((key, Err(error))),
            }
        }
        Ok(held)
    }

    /// Reads the listed locks, except those that are known to belong to a run of cdkd. A run of cdkd records an import
    /// before it uses the value, so its lock tells a scan nothing. The process remembers the `ETag`s of such locks, and
    /// later scans skip them.
    async fn read_unfamiliar_locks(&self, catalog: &StackCatalog) -> Vec<(RecordKey, Result<Option<Lock>>)> {
        let etags_of_cdkd_locks = &self.invocation.aws.known_locks;
        let mut still_listed_etags = BTreeSet::new();
        let mut locks_to_read = Vec::new();
        for (key, etag) in &catalog.locks {
            if etags_of_cdkd_locks.borrow().contains(etag) {
                still_listed_etags.insert(etag.clone());
            } else {
                locks_to_read.push((key, etag));
            }
        }
        // Forget the locks that are gone.
        etags_of_cdkd_locks.replace(still_listed_etags);

        let reads = locks_to_read.into_iter().map(|(key, etag)| async move {
            let lock = self.invocation.state.records().read_lock(key).await;
            let is_of_cdkd = matches!(&lock, Ok(Some(lock)) if lock.execution().is_some());
            if is_of_cdkd {
                etags_of_cdkd_locks.borrow_mut().insert(etag.clone());
            }
            (key.clone(), lock)
        });
        concurrently(crate::store::catalog::IN_FLIGHT, reads).await
    }

    /// Returns the extracts of all records, and of the deleted ones in the producer's region. Fails if another tool
    /// holds the lock of any stack but the producer, because it may be about to record an import that the scan would
    /// miss.
    async fn extracts_for_scan(&self, producer: &RecordKey) -> Result<Vec<Rc<RegionReferences>>> {
        scan::check_locks(producer, self.locks().await?, system::now())?;
        let (mut extracts_by_region, deleted_record_extracts) =
            futures::try_join!(self.all_extracts(), self.extracts_of_deleted_records(&producer.region))?;
        extracts_by_region.push(deleted_record_extracts);
        Ok(extracts_by_region)
    }

    /// Returns the extracts of the region's records that somebody has deleted, from their last versions. These stacks
    /// are still deployed, so their imports still count.
    pub fn extracts_of_deleted_records<'f>(
        &'f self,
        region: &'f Region,
    ) -> Pending<'f, Result<Rc<RegionReferences>>> {
        Box::pin(async move {
            if let Some(cached) = self.deleted_record_extracts.borrow().get(region) {
                return Ok(Rc::clone(cached));
            }

            let lost = self.invocation.state.lost_records().missing_in(region, self.catalog().await?).await?;
            let extracts = Rc::new(RegionReferences::from_lost_records(region, &lost));
            self.deleted_record_extracts.borrow_mut().insert(region.clone(), Rc::clone(&extracts));
            Ok(extracts)
        })
    }
}
