/* Start: draw the parts in the order of the page. One that fails is told, and hides no other. */

const PARTS = [drawHead, drawTimeline, drawViolations, drawCauses, drawRun, drawMessages,
  drawMemberTable, drawCounters, drawLinks];

for (const part of PARTS) {
  try {
    part();
  } catch (error) {
    reportError(error);
  }
}
if (data.violations.length) lookAt(data.violations[0]);
else change({});
