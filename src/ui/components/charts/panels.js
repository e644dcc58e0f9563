/** @type {(props: object) => null} */
export const ServiceCharts = () => null;
/** @type {(props: object) => null} */
export const TaskCharts = () => null;
/** @type {(props: object) => null} */
export const NodeCharts = () => null;
