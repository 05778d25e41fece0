// The pages that the first view does not need: they load after it.

import { addPages } from "./app.js";
import { KeysPage } from "./keys.js";
import { NodePage } from "./node.js";
import { RequestsPage } from "./requests.js";
import { RingPage } from "./ring.js";
import { SequencePage } from "./sequence.js";

addPages({ keys: KeysPage, node: NodePage, request: SequencePage, requests: RequestsPage, ring: RingPage });
